/** Loads the rendezvous code on demand, as few daemons need it. */
import type { HostProblem } from '../../../core/base/problem.ts'
import type { RendezvousOptions } from './rendezvous.ts'

export interface Rendezvous {
  problems(): HostProblem[]
  stop(): Promise<void>
}

export async function startRendezvousIfConfigured(options: RendezvousOptions): Promise<Rendezvous | null> {
  if (options.rendezvous.length === 0) return null
  const { startRendezvous } = await import('./rendezvous.ts')
  return startRendezvous(options)
}
