#!/bin/sh
# A program for `n-and-i exec --load-balancing` that reports a load for each of its partitions.
set -eu
echo "owns $N_AND_I_PARTITIONS of $N_AND_I_PARTITION_COUNT with token $N_AND_I_TOKEN and $N_AND_I_DRAIN_SECONDS s to drain"
while sleep 0.5; do
    for partition in $(echo "$N_AND_I_PARTITIONS" | tr , ' '); do
        echo "$partition 100" >>"$N_AND_I_LOAD_FILE"
    done
done
