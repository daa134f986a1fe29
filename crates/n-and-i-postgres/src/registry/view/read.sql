-- Selects a consistent snapshot as text: two lines for the group, then one for each worker, the latest request first.
-- This is no function of the schema, so that it also works on older revisions. The caller fills in the braces.
SELECT concat_ws(E'\n',
    concat_ws(' ', {version}, mine.interval_millis, mine.partitions, n_and_i.clock_1(), mine.asked,
        cardinality(mine.places) / 3,
        -- The first eight digits are the number of bits.
        substr(encode(varbit_send(mine.free), 'hex'), 9), substr(encode(varbit_send(mine.unknown), 'hex'), 9),
        nullif(array_to_string(mine.refused, ' '), '')),
    concat_ws(' ', mine.era, {plan}),
    (SELECT string_agg(
        concat_ws(' ', own.slot, replace(own.worker::text, '-', ''), own.phase, own.asked, own.token,
            CASE WHEN own.shape = mine.shape THEN own.target::text ELSE '-' END,
            substr(encode(varbit_send(own.partitions), 'hex'), 9), encode(convert_to(own.worker_name, 'UTF8'), 'hex'),
            {note}),
        E'\n' ORDER BY own.answer DESC)
    FROM {workers} AS own
    -- A restore can add rows beside the live ones, in both tables.
    WHERE own.group_name = mine.name AND own.answer BETWEEN mine.oldest AND mine.answers
        AND length(own.partitions) = mine.partitions))
FROM n_and_i.groups_1 AS mine WHERE mine.name = {name} AND mine.interval_millis > 0
ORDER BY mine.server = n_and_i.server_1() DESC, mine.asked DESC LIMIT 1
