-- Run this once, as a migration. At start-up, replicas would race, and even
-- CREATE INDEX IF NOT EXISTS would lock the table against saves.
CREATE TABLE public.auctions (
    key text PRIMARY KEY,
    version bigint NOT NULL,
    value json NOT NULL,
    -- This is how n-and-i maps a text key to one of 31 partitions.
    partition int GENERATED ALWAYS AS (('x' || left(md5(key), 7))::bit(28)::int % 31) STORED,
    due bigint GENERATED ALWAYS AS
        (CASE value ->> 'phase' WHEN 'open' THEN (value ->> 'ends_at')::bigint END) STORED,
    deleted_at bigint GENERATED ALWAYS AS ((value ->> 'deleted_at')::bigint) STORED
);
CREATE INDEX ON public.auctions (due);
CREATE INDEX ON public.auctions (deleted_at);
