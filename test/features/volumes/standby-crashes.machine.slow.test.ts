/**
 * Stops a standby at each step of a commit, and checks its copies after the restart. The mocks only pick the moment: they
 * stop the standby before it renames or links a file, or runs a program.
 */
import { expect, it, vi } from 'vitest'
import { describeAfter } from '../../../lab/volumes/random-changes.ts'
import { createStandbyRig, type StandbyRig } from '../../../lab/volumes/standby-rig.ts'

const { crash, asStep } = vi.hoisted(() => {
  const crash = { stepsLeft: Number.POSITIVE_INFINITY, onStop: (): void => undefined }
  const asStep = <Step extends (...args: never[]) => Promise<unknown>>(step: Step): Step =>
    ((...args) => {
      if (crash.stepsLeft-- > 0) return step(...args)
      crash.stepsLeft = Number.POSITIVE_INFINITY
      crash.onStop()
      return new Promise(() => undefined)
    }) as Step
  return { crash, asStep }
})

vi.mock(import('node:fs/promises'), async (importOriginal) => {
  const original = await importOriginal()
  return { ...original, rename: asStep(original.rename), link: asStep(original.link) }
})
vi.mock(import('../../../src/features/volumes/tools.ts'), async (importOriginal) => {
  const original = await importOriginal()
  const runTool: typeof original.runTool = (tool, ...rest) =>
    (tool === 'find' ? original.runTool : asStep(original.runTool))(tool, ...rest)
  return { ...original, runTool, removeTree: asStep(original.removeTree) }
})

/** Makes a pass whose commit stops after this many steps. Returns false if the commit has fewer steps. */
async function stopCommit(rig: StandbyRig, steps: number): Promise<boolean> {
  let hasStopped = false
  rig.link = async (name, deliver) => {
    if (name !== 'commit') return await deliver()
    const stopped = Promise.withResolvers<never>()
    crash.stepsLeft = steps
    crash.onStop = () => {
      hasStopped = true
      stopped.reject(new Error('the standby has stopped'))
    }
    return await Promise.race([deliver(), stopped.promise])
  }
  await rig.pass().catch((error: unknown) => expect(hasStopped, String(error)).toBe(true))
  crash.stepsLeft = Number.POSITIVE_INFINITY
  rig.link = (_, deliver) => deliver()
  return hasStopped
}

it.for([
  ['power cut', 'changes'],
  ['power cut', 'all files'],
  ['killed daemon', 'changes'],
] as const)(
  'after a %s at any step of a pass with %s, the copies of two volumes are both old or both new',
  { timeout: 600_000 },
  async ([fault, content]) => {
    await using rig = await createStandbyRig({ size: '64M' })
    rig.paths.push(`${rig.path}-logs`)
    await rig.sh(
      'mkdir disk/till-logs; head -c 200K /dev/urandom | tee disk/till/large >disk/till-logs/large',
    )
    const describeAll = (paths: readonly string[]): Promise<string[]> =>
      Promise.all(paths.map((path) => describeAfter([], path)))

    const outcomes: string[] = []
    for (let steps = 0, hasStopped = true; hasStopped; steps++) {
      rig.newPairing()
      await rig.pass()
      const before = await describeAll(rig.paths)
      await rig.sh(`for volume in disk/till*; do
        rm -f $volume/file-*; echo ${steps} >$volume/file-${steps}
        dd if=/dev/urandom of=$volume/large bs=4K seek=${30 + steps} count=30 conv=notrunc status=none
      done`)
      const after = await describeAll(rig.paths)

      if (content === 'all files') rig.restartSender()
      hasStopped = await stopCommit(rig, steps)
      // A sync of another file commits the journal, so the renames so far survive the power cut, but unsynced data does not.
      if (steps % 2 === 1) await rig.sh('touch server/other; sync server/other')
      if (fault === 'power cut') await rig.cutStandbyPower()
      else rig.restartStandby()

      for (const path of rig.paths) {
        await rig.standby.copies.store.stage(rig.pairing, rig.onStandby(path), 'order', AbortSignal.any([]))
      }
      const copies = await describeAll(rig.paths.map((path) => rig.stagedCopyOf(path, 'order')))
      expect([before, after], `after ${steps} steps`).toContainEqual(copies)
      outcomes.push(copies[0] === after[0] ? 'new' : 'old')
    }
    expect(outcomes.join(' ')).toMatch(/^(old ){3,}(new ){3,}new$/)
  },
)
