/**
 * For whoever starts the bundle. V8 keeps up to 48 MiB for new objects, and a daemon that was busy once never gives them back.
 * 12 MiB are enough for it, at the same CPU time. scripts/muster has the same.
 */
export const NODE_OPTIONS = '--max-semi-space-size=4'
