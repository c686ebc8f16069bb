/** Defines when a recovery may not pass over a newer backup on its own (rule 19 of docs/protocol.md). */

/** A backup is much newer than another if their dates differ by more than this. It is far above normal clock skew. */
export const MUCH_NEWER_THRESHOLD_MS = 6 * 3_600_000
