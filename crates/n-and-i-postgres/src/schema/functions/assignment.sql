---- Assignment. Every partition is free, unknown, or in exactly one worker's row ----

-- Sets how many partitions a member should own in this membership generation. The targets add up to the partition count.
-- The remainder goes to members that already own an extra partition, where possible, so that few partitions move.
CREATE OR REPLACE PROCEDURE n_and_i.assign_target_1(INOUT g record, INOUT w record) LANGUAGE plpgsql AS $$
DECLARE
    base int := g.partitions / g.members;
    extras_left int;
    members_left int;
BEGIN
    IF w.shape = g.shape THEN
        RETURN;
    ELSIF g.placed_in <> g.shape THEN
        g.placed_in := g.shape;
        g.placed := 0;
        g.rich := 0;
    END IF;
    g.placed := g.placed + 1;
    extras_left := g.partitions % g.members - g.rich;
    members_left := g.members - g.placed
        - (SELECT count(*) FROM generate_series(2, cardinality(g.places), 3) AS at WHERE g.places[at] <> g.shape);
    w.shape := g.shape;
    w.target := base;
    IF extras_left > 0 AND (n_and_i.count_1(w.partitions) > base OR extras_left > members_left) THEN
        w.target := base + 1;
        g.rich := g.rich + 1;
    END IF;
END
$$;

-- After data loss, assigns the caller the partitions that it still leases, unless another worker owns them.
CREATE OR REPLACE PROCEDURE n_and_i.claim_1(INOUT g record, INOUT w record, r record) LANGUAGE plpgsql AS $$
DECLARE
    previous bit varying := n_and_i.pad_1(r.had, g.free);
BEGIN
    w.partitions := w.partitions | (previous & (g.unknown | g.free));
    g.unknown := g.unknown & ~previous;
    g.free := g.free & ~previous;
END
$$;

-- Frees the partitions that the caller has drained.
CREATE OR REPLACE PROCEDURE n_and_i.release_1(INOUT g record, INOUT w record, r record) LANGUAGE plpgsql AS $$
DECLARE
    released bit varying := n_and_i.pad_1(r.returns, g.free) & w.partitions;
BEGIN
    IF NOT n_and_i.is_empty_1(released) THEN
        w.partitions := w.partitions & ~released;
        w.revision := w.revision + 1;
        g.free := g.free | released;
    END IF;
END
$$;

-- Grants the caller the free partitions of its plan, or else enough for its target, preferring its previous ones. A grant
-- has a new fencing token.
CREATE OR REPLACE PROCEDURE n_and_i.grant_1(INOUT g record, INOUT w record, r record) LANGUAGE plpgsql AS $$
DECLARE
    wanted int := w.target - n_and_i.count_1(w.partitions);
    can_grant boolean := wanted > 0 AND NOT n_and_i.is_empty_1(g.free);
    granted bit varying;
BEGIN
    IF r.planned IS NOT NULL THEN
        granted := g.free & n_and_i.pad_1(r.planned, g.free);
        can_grant := NOT n_and_i.is_empty_1(granted);
    ELSIF can_grant THEN
        granted := n_and_i.pick_1(g.free & n_and_i.pad_1(r.had, g.free), wanted, w.partitions);
        granted := granted | n_and_i.pick_1(g.free & ~granted, wanted - n_and_i.count_1(granted), w.partitions);
    END IF;
    IF can_grant THEN
        g.free := g.free & ~granted;
        w.partitions := w.partitions | granted;
        w.revision := w.revision + 1;
    END IF;
    -- A worker that resumes after its lease expired needs a new token too.
    IF can_grant OR r.revision = 0 AND r.says <> 'claims' THEN
        g.token := greatest(g.asked / 1000, g.token + 1);
        w.token := g.token;
    END IF;
END
$$;

