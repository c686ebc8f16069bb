/** A seeded property test: after random changes, the staging copy and each restored backup equal the volume. */
import { randomUUID } from 'node:crypto'
import { mkdirSync, realpathSync, symlinkSync } from 'node:fs'
import { execa } from 'execa'
import { expect, it, onTestFinished, vi } from 'vitest'
import { changes, describeAfter, sampleUnbiased } from '../../lab/volumes/random-changes.ts'
import { createRig, PACE } from '../../lab/volumes/rig.ts'
import { copyConsistently } from '../../src/features/volumes/machine/consistent-copy.ts'
import { SYSTEM_CLOCK } from '../../src/host/base/clock.ts'
import { TEST_SEED } from '../options.ts'

const SEEDS = [TEST_SEED]
const ROUNDS = 9

const CP = { GNU: '/bin/cp', Rust: process.env.RUST_CP ?? '/usr/lib/cargo/bin/coreutils/cp' }

it.each(SEEDS.flatMap((seed) => Object.entries(CP).map(([name, cp]) => [seed, name, cp] as const)))(
  'volume backups preserve contents, links, holes, owners, modes, times and xattrs (random seed %i, cp implementation: %s)',
  async (seed, _, cp) => {
    await using rig = await createRig({ type: seed % 2 === 1 ? 'ext4' : 'btrfs' })
    mkdirSync(`${rig.scratch}/bin`)
    symlinkSync(realpathSync(cp), `${rig.scratch}/bin/cp`)
    vi.stubEnv('PATH', `${rig.scratch}/bin:${process.env.PATH}`)
    onTestFinished(() => void vi.unstubAllEnvs())
    const copy = {
      ...PACE,
      clock: SYSTEM_CLOCK,
      volumes: [{ volume: rig.path, directory: `${rig.scratch}/disk/.muster/till/mirror` }],
      pauseMs: 1,
      pauseWriters: rig.machine.pauseWriters,
    }
    const updateMirror = async (): Promise<string> => (await copyConsistently(copy)).paths[0] ?? ''
    const backups = new Map<string, string>()
    const rounds = await sampleUnbiased(changes, seed, ROUNDS)
    for (const [index, round] of rounds.entries()) {
      const original = await describeAfter(round, rig.path)
      expect(await describeAfter([], await updateMirror()), `mirror ${index}`).toBe(original)
      if (index % 3 === 2) backups.set((await rig.save()).snapshot, original)
    }
    const filesAfterUpdate = async (): Promise<string> =>
      (await execa`find ${await updateMirror()} -type f -links 1 -printf ${'%p %i %C@\n'}`).stdout
    expect(await filesAfterUpdate(), 'unchanged files are not copied again').toBe(await filesAfterUpdate())
    // The early Rust cp of Debian 12 refuses names that are not UTF-8, which a restore passes to it.
    if (process.env.RUST_CP === undefined) vi.unstubAllEnvs()
    for (const [snapshot, original] of backups)
      expect(await describeAfter([], await rig.restore(snapshot))).toBe(original)
  },
)

it.each(SEEDS)(
  'moving a volume leaves identical files at the destination even if the files change randomly between copy passes (random seed %i)',
  async (seed) => {
    await using rig = await createRig()
    const { receive, send, seal, swap } = rig.machine.handlers
    const target = { path: `${rig.scratch}/server/till`, order: randomUUID(), host: '127.0.0.1' }
    const rounds = await sampleUnbiased(changes, seed, ROUNDS)
    for (const [index, round] of rounds.entries()) {
      const original = await describeAfter(round, rig.path)
      const pass = { ...target, isFinal: index % 3 === 2 }
      const to = { ...target, ...(await receive(target, PACE.signal)) }
      const sendWith = (secret: string) =>
        send({ ...pass, path: rig.path, to: { ...to, secret } }, PACE.signal)
      if (index === 0) await expect(sendWith('00')).rejects.toThrow('auth failed')
      await sendWith(to.secret)
      await seal(pass, PACE.signal)
      if (!pass.isFinal) continue
      await swap(target, PACE.signal)
      expect(await describeAfter([], target.path), `round ${index}`).toBe(original)
      target.order = randomUUID()
    }
  },
)
