/** Rule 28. muster evicts no app's last ready replica while the replacement for an evicted one is starting. */
import type { Pods, SimulatedPod, World } from '../engine/world.ts'

/** The limits that the rule states. They are not imported, so that a change in the product cannot move them. */
const WAIT_MS = 5 * 60_000
const UNNOTICED_MS = 15_000

export function checkEviction(
  { now, counters, oracles }: World,
  pods: Pods,
  pod: SimulatedPod,
  drain: { readonly waitedMs: number; readonly warnings: readonly string[] },
): void {
  if (!pods.isReady(pod)) return
  counters.add('ready pods evicted')
  const others = pods.all.filter((each) => each.app === pod.app && each !== pod)
  const starting = others.find(({ origin, machine }) => origin === 'eviction' && machine !== null)
  if (starting === undefined || others.some((each) => pods.isReady(each))) return
  const what = `${pod.machine?.name} evicts the last ready replica ${pod.uid}`
  if (others.some(({ placelessAt }) => now - placelessAt <= UNNOTICED_MS)) counters.unchecked(28)
  else if (drain.waitedMs < WAIT_MS) oracles.violate(28, `${what} while ${starting.uid} is starting`)
  else if (drain.warnings.length === 0) oracles.violate(28, `${what} without a warning`)
}
