/** Limits how long muster keeps a Node ready in place of its kubelet (rule 37 of docs/protocol.md). */

export interface HeartbeatWindow {
  /** The resourceVersion of the kubelet's Lease. Another version shows that the kubelet has run since. */
  readonly lease: string
  /** When the substitute heartbeats end, on this machine's monotonic clock. */
  readonly until: number
}

/**
 * Returns the window for a kubelet that last renewed this Lease. Only the kubelet can extend the window, by renewing
 * its Lease. Otherwise muster could keep the Node of a k3s that keeps crashing or hanging ready forever.
 */
export const heartbeatWindow = (
  previous: HeartbeatWindow | null,
  lease: string,
  until: number,
): HeartbeatWindow => ({ lease, until: previous?.lease === lease ? Math.min(previous.until, until) : until })
