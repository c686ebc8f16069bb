/**
 * The Node.js options for running muster. By default V8 grows its young generation to 48 MiB and never shrinks it. The
 * daemon needs only 12 MiB, at no extra CPU cost. Keep this in sync with scripts/muster.
 */
export const NODE_OPTIONS = '--max-semi-space-size=4'
