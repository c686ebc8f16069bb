/**
 * The Node.js options for running muster, which save memory. Keep them in sync with scripts/muster.
 *
 * - By default, V8 grows its young generation to 48 MiB.
 * - Each of V8's background threads keeps its own malloc arena.
 * - The two intermediate compilers keep 7 MiB of machine code. The optimising compiler still handles hot code.
 *
 * `--heap-growing-percent` would save more, but causes constant full collections while large files are streamed.
 */
export const NODE_OPTIONS = '--max-semi-space-size=2 --v8-pool-size=1 --no-maglev --no-sparkplug'
