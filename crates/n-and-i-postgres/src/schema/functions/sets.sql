---- Partition sets: one bit per partition ----

CREATE OR REPLACE FUNCTION n_and_i.is_empty_1(bits bit varying) RETURNS boolean LANGUAGE sql AS $$
    SELECT bits = bits # bits
$$;

CREATE OR REPLACE FUNCTION n_and_i.count_1(bits bit varying) RETURNS int LANGUAGE sql AS $$
    SELECT length(replace(bits::text, '0', ''))
$$;

-- Pads or truncates a set from a request to the length of `model`.
CREATE OR REPLACE FUNCTION n_and_i.pad_1(bits bit varying, model bit varying) RETURNS bit varying LANGUAGE sql AS $$
    SELECT substring(coalesce(bits, '') || (model # model) FROM 1 FOR length(model))::bit varying
$$;

-- Returns the lowest `wanted` partitions of a set.
CREATE OR REPLACE FUNCTION n_and_i.lowest_1(bits bit varying, wanted int) RETURNS bit varying LANGUAGE plpgsql AS $$
DECLARE
    last_wanted int;
BEGIN
    IF wanted <= 0 OR n_and_i.is_empty_1(bits) THEN
        RETURN bits # bits;
    END IF;
    last_wanted := length(array_to_string((string_to_array(bits::text, '1'))[1:wanted], '1'));
    RETURN bits & (~(bits # bits) << greatest(0, length(bits) - 1 - last_wanted));
END
$$;

-- Returns up to `wanted` candidates: evenly spaced ones, so that consecutive ids have different owners. The lowest partition
-- in `owned` sets a worker's pattern apart from the others'. As in the other stores, very many partitions stay in runs.
CREATE OR REPLACE FUNCTION n_and_i.pick_1(candidates bit varying, wanted int, owned bit varying)
RETURNS bit varying LANGUAGE plpgsql AS $$
DECLARE
    max_spread_partitions CONSTANT int := 4096;
    picked bit varying := candidates # candidates;
    places int[];
    total int;
    phase int;
BEGIN
    IF wanted <= 0 OR candidates = picked THEN
        RETURN picked;
    ELSIF length(candidates) > max_spread_partitions THEN
        RETURN n_and_i.lowest_1(candidates, wanted);
    END IF;
    places := array_positions(string_to_array(candidates::text, NULL), '1');
    total := cardinality(places);
    IF wanted >= total THEN
        RETURN candidates;
    END IF;
    phase := greatest(position(B'1' IN owned) - 1, 0) * wanted % total;
    FOR step IN 0 .. wanted - 1 LOOP
        picked := set_bit(picked, places[(step * total + phase) / wanted + 1] - 1, 1);
    END LOOP;
    RETURN picked;
END
$$;

