/**
 * Defines when a backup counts as much newer than another. A recovery never silently prefers an older backup to such a
 * backup (rule 19 of docs/protocol.md).
 */

/** A backup is much newer than another if their dates differ by more than this. It is far above normal clock skew. */
export const MUCH_NEWER_THRESHOLD_MS = 6 * 3_600_000
