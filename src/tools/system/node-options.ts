/**
 * The Node.js options for running muster, which save memory. Keep them in sync with scripts/muster.
 *
 * - By default, V8 grows its young generation to 48 MiB.
 * - Each of V8's background threads keeps its own malloc arena.
 *
 * Most other V8 flags make Node reject the code cache of its own modules, which slows every command. The daemon
 * therefore limits the growth of its heap only after it has started (host/daemon/heap-growth.ts).
 */
export const NODE_OPTIONS = '--max-semi-space-size=2 --v8-pool-size=1'
