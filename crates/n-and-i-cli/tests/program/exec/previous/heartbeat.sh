#!/usr/bin/env bash
# Writes a line to a log four times a second while it works on its tasks, and one more when it stops.
# With load balancing, it reports the same load for each partition.
#
#   heartbeat.sh LOG WORKER
#
# A line has `works` or `stops`, the worker, the process id, the time in microseconds, the token and the tasks.
log=$1 worker=$2
share=${N_AND_I_PARTITIONS:-$N_AND_I_I/$N_AND_I_N}

say() { echo "$1 $worker $$ ${EPOCHREALTIME//[!0-9]/} $N_AND_I_TOKEN $share" >>"$log"; }

trap 'kill $! 2>/dev/null; say stops; exit' TERM
while :; do
    say works
    if [ -n "${N_AND_I_LOAD_FILE:-}" ]; then
        for partition in ${N_AND_I_PARTITIONS//,/ }; do
            echo "$partition 100" >>"$N_AND_I_LOAD_FILE"
        done
    fi
    # A trap interrupts `wait`, but not a program in the foreground.
    sleep 0.25 &
    wait
done
