-- The lease tables of n-and-i: which worker owns which partition of which group. functions/ has the logic. Every name
-- ends in its format version. Times are in microseconds. notes.sql adds further columns.
DO $$
BEGIN
    -- Even with IF NOT EXISTS, the statement needs CREATE on the database, which the owner of a prepared schema may lack.
    IF to_regnamespace('n_and_i') IS NULL THEN
        CREATE SCHEMA IF NOT EXISTS n_and_i;
    END IF;
END
$$;

-- Nearly every request updates one row in each table, so both are laid out for HOT updates. Both are unlogged: after a
-- crash they are empty, and the workers reclaim their partitions.
--
-- A long transaction, such as a backup, keeps dead row versions from being pruned, and lookups must walk past them. So the
-- primary keys include a `generation` that rises periodically, and a lookup starts at the latest one. This column is
-- unrelated to the membership generation, which is stored as `shape`.
CREATE UNLOGGED TABLE IF NOT EXISTS n_and_i.groups_1 (
    name text NOT NULL,
    -- The time of the latest request, in seconds.
    generation bigint NOT NULL DEFAULT 0,
    interval_millis int NOT NULL DEFAULT 0,
    partitions int NOT NULL DEFAULT 0,
    era text NOT NULL DEFAULT '',
    -- The server that started the era, which is the table's epoch.
    server text NOT NULL DEFAULT '',
    -- The membership generation while the group is stable, otherwise null.
    calm bigint,
    -- The number of the latest answer. `ended` is the expiry watermark: leases from answers up to it have expired. No
    -- worker's latest answer is before `oldest`.
    answers bigint NOT NULL DEFAULT 0,
    ended bigint NOT NULL DEFAULT 0,
    oldest bigint NOT NULL DEFAULT 0,
    -- The times of the latest two requests. `pardon` ends the grace period, which suspends evictions after an outage.
    asked bigint NOT NULL DEFAULT 0,
    asked_before bigint NOT NULL DEFAULT 0,
    pardon bigint NOT NULL DEFAULT 0,
    -- The greatest fencing token.
    token bigint NOT NULL DEFAULT 0,
    -- `slots` counts worker rows. `members` counts members and vacancies, and the membership generation `shape` rises when
    -- it changes. In generation `placed_in`, `placed` members have a target, `rich` of them with an extra partition.
    slots int NOT NULL DEFAULT 0,
    members int NOT NULL DEFAULT 0,
    shape bigint NOT NULL DEFAULT 1,
    placed_in bigint NOT NULL DEFAULT 1,
    placed int NOT NULL DEFAULT 0,
    rich int NOT NULL DEFAULT 0,
    -- Vacancies of members that left, three numbers each: deadline, membership generation, target.
    places bigint[] NOT NULL DEFAULT '{}',
    -- The standby queue. It may still list workers that have joined or gone.
    waiting uuid[] NOT NULL DEFAULT '{}',
    -- Partitions without an owner, and partitions that may still be leased from an earlier era.
    free bit varying NOT NULL DEFAULT '',
    unknown bit varying NOT NULL DEFAULT '',
    -- Workers that were refused for their terms, the latest first: deadline, interval, partition count, id.
    refused text[] NOT NULL DEFAULT '{}',
    PRIMARY KEY (name, generation)
) WITH (fillfactor = 50);

CREATE UNLOGGED TABLE IF NOT EXISTS n_and_i.workers_1 (
    group_name text NOT NULL,
    worker uuid NOT NULL,
    -- Rises with every 128th request.
    generation bigint NOT NULL,
    worker_name text NOT NULL,
    -- Slots count from 0 without gaps.
    slot int NOT NULL,
    -- The latest request's sequence number, answer and time. `asked` is 0 for a standby that is not queued.
    number bigint NOT NULL,
    answer bigint NOT NULL,
    asked bigint NOT NULL,
    -- The version of `partitions`, and the fencing token of the latest grant.
    revision bigint NOT NULL,
    token bigint NOT NULL,
    -- 'w' for a standby, 'm' for a member, 'l' for a leaving worker.
    phase "char" NOT NULL,
    -- The worker should own `target` partitions in membership generation `shape`. Once it does, `settled` equals `shape`.
    shape bigint NOT NULL,
    target int NOT NULL,
    settled bigint,
    partitions bit varying NOT NULL,
    PRIMARY KEY (group_name, worker, generation)
) WITH (fillfactor = 50);

-- Even with IF NOT EXISTS, the statement would lock the table and block renewals.
DO $$
BEGIN
    IF to_regclass('n_and_i.workers_1_slot') IS NULL THEN
        CREATE INDEX IF NOT EXISTS workers_1_slot ON n_and_i.workers_1 (group_name, slot);
    END IF;
END
$$;

-- A worker's request. Partition sets are bit strings, and may omit trailing zeros.
DO $$
BEGIN
    IF to_regtype('n_and_i.request_1') IS NULL THEN
        CREATE TYPE n_and_i.request_1 AS (
            group_name text,
            interval_millis int,
            partitions int,
            worker uuid,
            -- A sequence number.
            number bigint,
            -- The era and the revision that the worker knows, and its expiry watermark.
            era text,
            revision bigint,
            ended bigint,
            -- The intent: 'stands by', 'stays', 'claims' or 'leaves'. The remaining fields are null in a plain renewal.
            says text,
            token bigint,
            returns bit varying,
            had bit varying,
            -- The fingerprint of a conflicting group that has not changed for longer than its leases last.
            silent text,
            worker_name text
        );
    END IF;
END
$$;
