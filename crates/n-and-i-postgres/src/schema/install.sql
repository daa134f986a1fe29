-- The last steps of an installation or upgrade. Those that lock a table come last, because locks last until the commit.

-- Gives functions that an upgrade adds the owner and the grants of lease_1. Otherwise running workers of other roles would
-- fail where PUBLIC may not execute functions.
DO $$
DECLARE
    statement text;
BEGIN
    FOR statement IN
        WITH routines AS (
            SELECT oid::regprocedure AS routine, proname, proowner, coalesce(proacl, acldefault('f', proowner)) AS acl
            FROM pg_proc WHERE pronamespace = 'n_and_i'::regnamespace)
        SELECT format('ALTER ROUTINE %s OWNER TO %s', added.routine, lease.proowner::regrole)
        FROM routines AS added, routines AS lease
        WHERE lease.proname = 'lease_1' AND added.proowner <> lease.proowner
        UNION ALL
        SELECT format('GRANT EXECUTE ON ROUTINE %s TO %s', added.routine,
            CASE allowed.grantee WHEN 0 THEN 'PUBLIC' ELSE allowed.grantee::regrole::text END)
        FROM routines AS added, routines AS lease, aclexplode(lease.acl) AS allowed
        WHERE lease.proname = 'lease_1' AND allowed.grantee NOT IN (SELECT grantee FROM aclexplode(added.acl))
    LOOP
        EXECUTE statement;
    END LOOP;
END
$$;

CALL n_and_i.add_note_columns_1();

-- Creating the trigger locks the table, and renewals queue behind that. So wait only briefly, and upgrade the functions
-- even if the table stays busy.
DO $$
DECLARE
    previous_timeout text := current_setting('lock_timeout');
BEGIN
    IF NOT EXISTS (SELECT FROM pg_trigger WHERE tgfoid = 'n_and_i.mark_restored_1'::regproc) THEN
        PERFORM set_config('lock_timeout', '200ms', true);
        CREATE TRIGGER mark_restored_1 BEFORE INSERT ON n_and_i.groups_1
        FOR EACH ROW EXECUTE FUNCTION n_and_i.mark_restored_1();
        PERFORM set_config('lock_timeout', previous_timeout, true);
    END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
    RAISE WARNING 'n-and-i skipped the trigger mark_restored_1: %. Run this SQL again as the owner of the tables', SQLERRM;
END
$$;

-- Finds the workers that have had a grant since a reader's previous view. Only a grant changes `token`, so renewals remain
-- HOT updates. Without the index, such a read scans the group. Creating it locks the table, as above.
DO $$
DECLARE
    previous_timeout text := current_setting('lock_timeout');
BEGIN
    IF to_regclass('n_and_i.workers_1_token') IS NULL THEN
        PERFORM set_config('lock_timeout', '200ms', true);
        CREATE INDEX IF NOT EXISTS workers_1_token ON n_and_i.workers_1 (group_name, token);
        PERFORM set_config('lock_timeout', previous_timeout, true);
    END IF;
EXCEPTION WHEN lock_not_available OR insufficient_privilege THEN
    RAISE WARNING 'n-and-i skipped the index workers_1_token: %. Run this SQL again as the owner of the tables', SQLERRM;
END
$$;
