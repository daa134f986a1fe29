-- The lease table's logic. Start reading at `serve_1` and `serve_lease_1`, in main.sql. `Table` in n-and-i-core and the Redis
-- script have the same steps, with the same names, in the same order. schema.rs concatenates the files of this folder. Each
-- of the others mirrors the Lua file of the same name.
--
-- Throughout, `g` is the group's row, `w` is the calling worker's row, and `r` is the request. The steps change `g` and `w`
-- in memory. They take them as `record`, because a row type in a signature would keep `pg_restore --clean` of an older dump
-- from dropping the tables. A variable passed as INOUT must then be a `record` too. tables.sql explains the columns.
--
-- An upgraded schema also has `place_1` and `replace_1`. They stay, because a request in flight may still call them.

-- Returns the server's time in microseconds.
CREATE OR REPLACE FUNCTION n_and_i.clock_1() RETURNS bigint LANGUAGE sql AS $$
    SELECT (date_part('epoch', clock_timestamp()) * 1000000)::bigint
$$;

-- Returns the server's id, which changes when writes may have been lost or the tables come from a dump.
CREATE OR REPLACE FUNCTION n_and_i.server_1() RETURNS text LANGUAGE sql AS $$
    SELECT (date_part('epoch', pg_postmaster_start_time()) * 1000000)::bigint || ' '
        || pg_relation_filenode('n_and_i.groups_1')
$$;

