/** Helpers for the volume tests. */
import { expect } from 'vitest'
import { getText } from '../../lab/machines/api.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { type ListedVolume, listingSchema } from '../../src/features/volumes/core/listing.ts'
import { TIMEOUT_MS } from './machines.ts'

export const SOON = { timeout: TIMEOUT_MS, interval: 3_000 }

export async function succeeds(running: ReturnType<LabHost['exec']>): Promise<string> {
  const { exitCode, stdout, stderr } = await running
  expect(exitCode, `${stdout}${stderr}`).toBe(0)
  return stdout.trim()
}

export async function listedOn(server: LabHost, claim: string): Promise<ListedVolume> {
  const { volumes } = listingSchema.parse(
    JSON.parse(await getText(server.access.socket(), '/v1/volumes/local?brief=1')),
  )
  return volumes.find((one) => one.claim === claim) ?? expect.fail(`${claim} is not listed`)
}
