-- Returns a row if the rows of the group contradict each other. Repeats the schema's checks, because an outdated schema lacks them.
SELECT mine.name FROM n_and_i.groups_1 AS mine
WHERE mine.name = $name AND (
    (SELECT count(*) > 1 FROM n_and_i.groups_1 AS other WHERE other.name = mine.name)
    OR (SELECT count(*) <> mine.slots
            OR bool_or(own.answer NOT BETWEEN mine.oldest AND mine.answers OR length(own.partitions) <> mine.partitions)
        FROM n_and_i.workers_1 AS own WHERE own.group_name = mine.name))
LIMIT 1
