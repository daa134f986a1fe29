-- What n-and-i keeps in PostgreSQL: who has which partition of which group. docs/partitions.md has the rules, and the crate
-- n-and-i-core has the same in Rust, as `Table`. Names end in the version of what they name. Times are in microseconds.
CREATE SCHEMA IF NOT EXISTS n_and_i;

-- Nearly every request updates a row in each of the two tables. So rows are short, pages have room for their next
-- versions, and no index is on what requests change. Neither table is in the write-ahead log: after a crash both are empty,
-- and the workers say what they have.
--
-- As long as any transaction is open, such as that of a backup, PostgreSQL keeps all later versions of a row, and looks
-- through them when it searches for the row. So rows have a generation, which is in the index and rises now and then. A
-- search begins at the latest one.
CREATE UNLOGGED TABLE IF NOT EXISTS n_and_i.groups_1 (
    name text NOT NULL,
    -- The second in which a worker asked last.
    generation bigint NOT NULL DEFAULT 0,
    interval_millis int NOT NULL DEFAULT 0,
    partitions int NOT NULL DEFAULT 0,
    era text NOT NULL DEFAULT '',
    -- The server that began the era.
    server text NOT NULL DEFAULT '',
    -- The shape, if there is nothing to do for any worker.
    calm bigint,
    -- How many answers the era has had. Every lease that rests on the answer `ended` or an earlier one is over. No
    -- worker was answered last before `oldest`.
    answers bigint NOT NULL DEFAULT 0,
    ended bigint NOT NULL DEFAULT 0,
    oldest bigint NOT NULL DEFAULT 0,
    -- When a worker asked last, and the one before. Until `pardon` no worker is taken for dead, because all were cut off.
    asked bigint NOT NULL DEFAULT 0,
    asked_before bigint NOT NULL DEFAULT 0,
    pardon bigint NOT NULL DEFAULT 0,
    -- The greatest fencing token.
    token bigint NOT NULL DEFAULT 0,
    -- How many workers have a row, and how many of them share the partitions, open places included. The shape rises when
    -- that number changes. In the shape `placed_in`, `placed` workers know how many partitions they should have, and
    -- `rich` of them should have one more than the others.
    slots int NOT NULL DEFAULT 0,
    members int NOT NULL DEFAULT 0,
    shape bigint NOT NULL DEFAULT 1,
    placed_in bigint NOT NULL DEFAULT 1,
    placed int NOT NULL DEFAULT 0,
    rich int NOT NULL DEFAULT 0,
    -- Places of workers that have left, three numbers each: until when it is open, its shape, its target.
    places bigint[] NOT NULL DEFAULT '{}',
    -- Those that stand by, the longest waiting first, and some that no longer do.
    waiting uuid[] NOT NULL DEFAULT '{}',
    -- Partitions that are certainly without an owner, and those that a worker may have a lease on since an era before.
    free bit varying NOT NULL DEFAULT '',
    unknown bit varying NOT NULL DEFAULT '',
    -- Workers that came on other terms, the latest first: until when it may be there, its terms, its number.
    refused text[] NOT NULL DEFAULT '{}',
    PRIMARY KEY (name, generation)
) WITH (fillfactor = 50);

CREATE UNLOGGED TABLE IF NOT EXISTS n_and_i.workers_1 (
    group_name text NOT NULL,
    worker uuid NOT NULL,
    -- It rises with every 128th request.
    generation bigint NOT NULL,
    worker_name text NOT NULL,
    -- They are numbered from 0 without gaps.
    slot int NOT NULL,
    -- Its latest request, the answer to it, and when that was.
    number bigint NOT NULL,
    answer bigint NOT NULL,
    asked bigint NOT NULL,
    -- Rises when its partitions change.
    revision bigint NOT NULL,
    token bigint NOT NULL,
    -- It waits, is a member or leaves.
    phase "char" NOT NULL,
    -- How many partitions it should have in this shape, and the shape if it has as many.
    shape bigint NOT NULL,
    target int NOT NULL,
    settled bigint,
    partitions bit varying NOT NULL,
    PRIMARY KEY (group_name, worker, generation)
) WITH (fillfactor = 50);
CREATE INDEX IF NOT EXISTS workers_1_slot ON n_and_i.workers_1 (group_name, slot);

-- What a worker asks. Partitions are bits, and those that are missing at the end are zero.
DO $$
BEGIN
    IF to_regtype('n_and_i.request_1') IS NULL THEN
        CREATE TYPE n_and_i.request_1 AS (
            group_name text,
            interval_millis int,
            partitions int,
            worker uuid,
            -- Rises from request to request.
            number bigint,
            -- The era and the revision that the worker knows, and the latest answer that is over.
            era text,
            revision bigint,
            ended bigint,
            -- It 'stands by', 'stays', 'claims' or 'leaves'. If it is null, it stays and has nothing to say, and all that
            -- follows is null too.
            says text,
            token bigint,
            returns bit varying,
            had bit varying,
            -- The state of another group in which nothing has happened for long enough.
            silent text,
            worker_name text
        );
    END IF;
END
$$;
