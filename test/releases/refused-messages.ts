import { expect } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { counterTotal } from '../e2e/cluster.ts'

/** Checks that no daemon has refused a peer's message, as it would if two releases disagreed about a format. */
export async function expectNoneRefused(hosts: readonly LabHost[]): Promise<void> {
  for (const host of hosts) expect(await counterTotal(host, 'message.refused'), host.name).toBe(0)
}
