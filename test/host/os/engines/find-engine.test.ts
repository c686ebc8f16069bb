import { rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterEach, beforeEach, expect, it, vi } from 'vitest'
import type { ObservedOsState } from '../../../../src/core/plan/os.ts'
import { type OsUpdater, startOsUpdater } from '../../../../src/host/os/os-updater.ts'
import type { SlotsSettings } from '../../../../src/host/os/slot-settings.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { NO_PEERS } from '../sources/no-peers.ts'

let directory: string
let updater: OsUpdater
let facts: (ObservedOsState | null)[]
let logged: string[]

beforeEach(() => {
  directory = testDirectory()
  facts = []
  logged = []
})
afterEach(() => updater?.stop())

async function start(settings: SlotsSettings): Promise<void> {
  updater = await startOsUpdater({
    directory: join(directory, 'os'),
    root: directory,
    env: {},
    os: { ...settings, keys: [], health: { commands: [], timeoutMs: 1 }, registries: new Map() },
    markerDirectory: join(directory, 'notes'),
    drainer: { drain: async () => true, uncordon: async () => undefined },
    content: {
      ensure: () => Promise.reject(new Error('nothing is fetched')),
      adoptLocal: () => Promise.reject(new Error('nothing is offered')),
      adoptPart: () => Promise.reject(new Error('nothing is sent')),
      find: async () => null,
      keep: async () => [],
    },
    peers: NO_PEERS,
    retryDelayMs: 20,
    onObserved: (reported) => void facts.push(reported),
    log: (_, event) => void logged.push(event),
  })
}

it('muster retries detecting the OS update mechanism after a temporary error, and then handles the pending upgrade request', async () => {
  const [program, locked, state] = ['slots', 'locked', 'state'].map((name) => join(directory, name))
  if (program === undefined || locked === undefined || state === undefined) throw new Error('no paths')
  const fake = join(import.meta.dirname, 'exec-fake.ts')
  const later = `if [ -e '${locked}' ]; then echo 'the disk is not there yet' >&2; exit 75; fi`
  putFile(program, `#!/bin/sh\n${later}\nexec '${process.execPath}' '${fake}' '${state}' "$@"\n`, 0o755)
  writeFileSync(locked, '')
  const slots = { A: { digest: 'one', version: 'v1' }, B: { digest: null, version: 'v0' } }
  writeFileSync(state, JSON.stringify({ booted: 'A', next: 'A', once: null, failed: null, slots }))

  await start({ slots: 'auto', exec: program, talosNode: null })
  const image = { digest: 'one', arch: null, size: null, source: 'ref:one', signature: null }
  const target = { version: null, images: [image] }
  updater.apply({ number: 7, target, window: null, step: { kind: 'wait' } })
  const problem = expect.stringMatching(
    /slots cannot be read: .* cannot run `status` now: the disk is not there yet/,
  )
  await eventually(() => expect(facts).toMatchObject([{ problem }]))
  const request = { source: 'ref:v2', architectures: [], signature: null }
  const offered = updater.offer(request, new AbortController().signal)
  await expect(offered).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_LATER' })
  rmSync(locked)
  const booted = { slot: 'A', digest: 'one', version: 'v1' }
  await vi.waitFor(() => expect(facts.at(-1)).toMatchObject({ problem: null, staged: 7, booted }), 20_000)
  expect(logged.filter((event) => event === 'slots.unreadable')).toHaveLength(1)
  expect(await updater.offer(request, new AbortController().signal)).toMatchObject({ version: 'v2' })
})

it('muster rejects an OS image, without retrying the detection of an update mechanism, if the machine is configured to have no OS slots', async () => {
  await start({ slots: 'none', exec: null, talosNode: null })
  const request = { source: 'ref:v2', architectures: [], signature: null }
  const offered = updater.offer(request, new AbortController().signal)
  await expect(offered).rejects.toMatchObject({ code: 'MUSTER_E_SLOT_SOURCE' })
  expect([...facts, ...logged]).toEqual([null])
})

it('an upload is refused while the OS update mechanism cannot be detected, and the retries end when the daemon stops', async () => {
  await start({ slots: 'exec', exec: join(directory, 'missing'), talosNode: null })
  const upload = { sha256: 'a'.repeat(64), size: 1, form: 'other', isSigned: false } as const

  await expect(updater.beginUpload(upload, async () => false)).rejects.toMatchObject({
    code: 'MUSTER_E_SLOT_ADAPTER',
  })
  await updater.stop()

  expect(facts).toMatchObject([{ problem: expect.stringContaining('slots cannot be read') }])
})
