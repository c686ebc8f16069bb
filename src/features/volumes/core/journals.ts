/** Names the files that hold a part of a single-file database, and without which that database lacks rows or is corrupt. */
import * as z from 'zod'

/** SQLite's write-ahead log and rollback journal, and DuckDB's write-ahead log. SQLite rebuilds its `-shm` file. */
export const JOURNAL_SUFFIXES = ['-wal', '-journal', '.wal'] as const
export type JournalSuffix = (typeof JOURNAL_SUFFIXES)[number]
export const journalsSchema = z.array(z.enum(JOURNAL_SUFFIXES)).max(JOURNAL_SUFFIXES.length)
