/**
 * Shell scripts for a busy SQLite database in a volume. Each transaction adds a sale and updates a random stock row.
 */

export const sqliteOf = (megabytes: number): string => `sqlite3 till.db "
  create table stock(id integer primary key, n, filler); create index by_n on stock(n);
  create table sales(id integer primary key, at);
  insert into stock select value, 0, randomblob(990) from generate_series(1, ${1_000 * megabytes})"`

const SALE = `begin; insert into sales(at) values (julianday() * 86400000);
  update stock set n = n + 1 where id = (select 1 + abs(random()) % max(id) from stock); commit;`

/** Writes up to a hundred transactions per second. */
export const sqliteWriter = (journal: 'wal' | 'delete'): string =>
  `{ echo 'pragma journal_mode = ${journal};'; while sleep 0.05; do echo '${SALE.repeat(5)}'; done; } | sqlite3 -cmd '.timeout 60000' till.db`

/** Prints `ok`, then 1 if there is no partial transaction, then the number of sales. */
export const SQLITE_CHECK = `sqlite3 -cmd '.timeout 60000' -newline ' ' till.db "pragma integrity_check;
  select count(*) = (select sum(n) from stock) from sales; select count(*) from sales"`
