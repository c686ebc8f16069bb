/** Checks that backups, moves and standby copies get the writes that change no timestamp. */
import { randomUUID } from 'node:crypto'
import { existsSync } from 'node:fs'
import * as fc from 'fast-check'
import { expect, it, vi } from 'vitest'
import { changes, describeAfter, sampleUnbiased } from '../../lab/volumes/random-changes.ts'
import { createRig, PACE } from '../../lab/volumes/rig.ts'
import { SILENT_WRITES, startSilentWriter } from '../../lab/volumes/silent-writer.ts'
import { createStandbyRig, type StandbyRig } from '../../lab/volumes/standby-rig.ts'
import { copyConsistently } from '../../src/features/volumes/machine/consistent-copy.ts'
import { findSilentWrites } from '../../src/features/volumes/machine/writers.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import { eventually } from '../eventually.ts'
import { TEST_SEED } from '../options.ts'

const { signal } = PACE
const MOVE_ID = randomUUID()

/** Each engine updates its copy of the volume, and returns the copy's directory. */
const ENGINES: Readonly<Record<string, (rig: StandbyRig) => Promise<string>>> = {
  async backup({ path, scratch, machine }) {
    const { paths } = await copyConsistently({
      ...PACE,
      clock: SYSTEM_CLOCK,
      volumes: [{ volume: path, directory: `${scratch}/disk/.muster/till/mirror` }],
      pauseMs: 60_000,
      pauseWriters: machine.pauseWriters,
    })
    return paths[0] ?? ''
  },

  async move({ path, scratch, machine: { handlers } }) {
    const target = { path: `${scratch}/server/till`, order: MOVE_ID, host: '127.0.0.1', isFinal: false }
    const to = { ...target, ...(await handlers.receive(target, signal)) }
    await handlers.send({ ...target, path, to }, signal)
    await handlers.seal(target, signal)
    return `${scratch}/server/.muster/till/incoming/${MOVE_ID}.part/data`
  },

  async 'standby copy'(rig) {
    await rig.pass()
    return await rig.copyOf()
  },
}

it.each(Object.entries(ENGINES))(
  `a %s equals the volume after slow writes, mappings, renames, links and sparse files (random seed ${TEST_SEED})`,
  async (_, copy) => {
    await using rig = await createStandbyRig({ size: '512M' })
    const writer = await startSilentWriter(rig)
    const { pauseWriters } = rig.machine
    const rounds = await sampleUnbiased(fc.tuple(changes, fc.nat(99)), TEST_SEED, SILENT_WRITES.length)

    for (const [index, [round, choice]] of rounds.entries()) {
      const kind = SILENT_WRITES[(index + TEST_SEED) % SILENT_WRITES.length] ?? 'slow'
      await describeAfter(round, rig.path)
      await writer.begin(kind, choice)

      // The app also writes just before each pause, so that the pause finds a dirty page.
      const pauses = vi.spyOn(rig.machine, 'pauseWriters').mockImplementation(async (...pause) => {
        await writer.write()
        return await pauseWriters(...pause)
      })
      await copy(rig)
      pauses.mockRestore()

      await writer.finish()
      expect(await describeAfter([], await copy(rig)), kind).toBe(await describeAfter([], rig.path))
    }
  },
)

it.each(['move', 'standby copy'])('a %s does not send the holes of a sparse file', async (engine) => {
  await using rig = await createStandbyRig({ size: '256M' })
  await rig.sh(`head -c 64K /dev/urandom >disk/till/image; truncate -s 64M disk/till/image; mkdir bin
    printf '#!/bin/sh\\nexec %s --stats "$@" >>%s/run/stats' $(command -v rsync) $PWD >bin/sender; chmod +x bin/sender
    printf '#!/bin/sh\\ncase "$*" in *rsync://*) exec %s/bin/sender "$@"; esac; exec %s "$@"' $PWD $(command -v rsync) >bin/rsync
    chmod +x bin/rsync`)
  vi.stubEnv('PATH', `${rig.scratch}/bin:${process.env.PATH}`)
  const copy = await ENGINES[engine]?.(rig).finally(() => vi.unstubAllEnvs())

  await rig.sh(`cmp disk/till/image ${copy}/image`)
  const sentBytes = Number(await rig.sh(`sed -n 's/^Total bytes sent: //p' run/stats | tr -d ,`))
  expect(sentBytes).toBeGreaterThan(64 * 1024)
  expect(sentBytes).toBeLessThan(1024 ** 2)
})

it('a file that is open for asynchronous direct writes counts as being written until its disk is seen idle', async () => {
  await using rig = await createRig({ size: '64M' })
  const pod = rig.pod(`exec python3 -Sc "
import ctypes, os, signal
ctypes.CDLL(None).syscall({'x86_64': 206, 'aarch64': 0}[os.uname().machine], 1, ctypes.byref(ctypes.c_ulong()))
os.open('direct', os.O_CREAT | os.O_WRONLY | os.O_DIRECT); os.open('buffered', os.O_CREAT | os.O_WRONLY)
signal.pause()"`)
  await eventually(() => expect(existsSync(`${rig.path}/buffered`)).toBe(true))
  const inFlight = async (volume: string) => [...(await findSilentWrites(volume, [pod], PACE)).inFlight]

  // /proc stands for a disk that is never seen idle.
  expect(await inFlight('/proc')).toEqual([await rig.sh('stat -c %i direct', rig.path)])
  await eventually(async () => expect(await inFlight(rig.path)).toEqual([]))
})
