/**
 * The Node.js options for running muster, which save memory. Keep them in sync with scripts/muster.
 *
 * - By default, V8 grows its young generation to 48 MiB.
 * - Each of V8's background threads keeps its own malloc arena.
 *
 * `--heap-growing-percent` would save more, but causes constant full collections while large files are streamed.
 * `--no-maglev --no-sparkplug` would too, but Node then starts much more slowly.
 */
export const NODE_OPTIONS = '--max-semi-space-size=2 --v8-pool-size=1'
