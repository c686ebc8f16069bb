/** Shell scripts that run a busy PostgreSQL with frequent checkpoints in a volume. `run` is its socket directory. */

const shell = (
  run: string,
  port: number,
): string => `export PGHOST=${run} PGPORT=${port} PGDATABASE=postgres LC_ALL=C
  pg() { program=$1; shift; setpriv --reuid 65534 --regid 65534 --clear-groups /usr/lib/postgresql/15/bin/$program "$@"; }
  start() {
    rm -f db/postmaster.pid
    pg pg_ctl -s -t 240 -D db -l ${run}/${port}.log -o "-h '' -k ${run} -c max_wal_size=4MB -c min_wal_size=2MB" start
  }`

export const postgresWriter = (run: string): string => `${shell(run, 1)}
  if [ -d db ]; then start; else
    chown 65534 .; pg initdb --no-sync --data-checksums --wal-segsize=1 db; start; pg pgbench -i; sync -f .
  fi
  pg pgbench -n -c 2 -R 30 -T 86400`

const ROWS = `pg psql -Atc 'select sum(delta) = (select sum(abalance) from pgbench_accounts), count(*) from pgbench_history'`

/** Queries the running database. Prints `t|` if the balances add up, and the number of transactions. */
export const postgresRows = (run: string): string => `${shell(run, 1)}; ${ROWS}`

/** Runs the same query on a copy, and also checks its tables, indexes and pages. Run it with `sh -e`. */
export const postgresCheck = (run: string): string => `${shell(run, 2)}
  trap 'pg pg_ctl -s -D db -m immediate stop || true' EXIT
  start; pg pg_amcheck --install-missing --heapallindexed; ${ROWS}
  pg pg_ctl -s -t 240 -D db stop; pg pg_checksums -D db >&2`
