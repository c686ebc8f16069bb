/** Loads the rendezvous code on demand, as few daemons need it. */
import type { Rendezvous, RendezvousOptions } from './rendezvous.ts'

export async function startRendezvousIfConfigured(options: RendezvousOptions): Promise<Rendezvous | null> {
  if (options.rendezvous.length === 0) return null
  const { startRendezvous } = await import('./rendezvous.ts')
  return startRendezvous(options)
}
