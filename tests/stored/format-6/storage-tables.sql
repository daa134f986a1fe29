CREATE TABLE public."By Account" (
    key bigint NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_arc (
    key text NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_box (
    key text NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_i128 (
    key numeric NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_i16 (
    key smallint NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_i32 (
    key integer NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_i64 (
    key bigint NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_i8 (
    key smallint NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_string (
    key text NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_u16 (
    key integer NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_u32 (
    key bigint NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_u64 (
    key numeric NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_u8 (
    key smallint NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
CREATE TABLE public.by_uuid (
    key uuid NOT NULL,
    version bigint NOT NULL,
    value json NOT NULL
);
INSERT INTO public."By Account" VALUES (7, 1798442046908535, '["first"]');
INSERT INTO public.by_arc VALUES ('Customer 17', 1798442046842467, '["first"]');
INSERT INTO public.by_box VALUES ('', 1798442046810902, '["first"]');
INSERT INTO public.by_i128 VALUES (-170141183460469231731687303715884105728, 1798442046751849, '["first"]');
INSERT INTO public.by_i16 VALUES (-32768, 1798442046571070, '["first"]');
INSERT INTO public.by_i32 VALUES (-2147483648, 1798442046637648, '["first"]');
INSERT INTO public.by_i64 VALUES (-9223372036854775808, 1798442046698788, '["first"]');
INSERT INTO public.by_i8 VALUES (-128, 1798442046518779, '["first"]');
INSERT INTO public.by_string VALUES ('it''s \ grüße', 1798442046778974, '["first"]');
INSERT INTO public.by_u16 VALUES (65535, 1798442046609757, '["first"]');
INSERT INTO public.by_u32 VALUES (4294967295, 1798442046672812, '["first"]');
INSERT INTO public.by_u64 VALUES (18446744073709551615, 1798442046724421, '["first"]');
INSERT INTO public.by_u8 VALUES (255, 1798442046543340, '["first"]');
INSERT INTO public.by_uuid VALUES ('00000000-0000-0000-0000-00000000feed', 1798442046876020, '["first"]');
ALTER TABLE ONLY public."By Account"
    ADD CONSTRAINT "By Account_pkey" PRIMARY KEY (key);
ALTER TABLE ONLY public.by_arc
    ADD CONSTRAINT by_arc_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_box
    ADD CONSTRAINT by_box_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_i128
    ADD CONSTRAINT by_i128_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_i16
    ADD CONSTRAINT by_i16_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_i32
    ADD CONSTRAINT by_i32_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_i64
    ADD CONSTRAINT by_i64_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_i8
    ADD CONSTRAINT by_i8_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_string
    ADD CONSTRAINT by_string_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_u16
    ADD CONSTRAINT by_u16_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_u32
    ADD CONSTRAINT by_u32_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_u64
    ADD CONSTRAINT by_u64_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_u8
    ADD CONSTRAINT by_u8_pkey PRIMARY KEY (key);
ALTER TABLE ONLY public.by_uuid
    ADD CONSTRAINT by_uuid_pkey PRIMARY KEY (key);
