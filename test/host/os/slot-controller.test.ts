import { join } from 'node:path'
import { beforeEach, describe, expect, test } from 'vitest'
import type { ObservedOsState, OsSpec } from '../../../src/core/plan/os.ts'
import { datastoreError } from '../../../src/host/distribution/datastore-problems.ts'
import { DrainError, PodsRemainError } from '../../../src/host/distribution/node-drainer.ts'
import { NO_TRAITS, SlotError } from '../../../src/host/os/slot-engine.ts'
import { eventually } from '../../eventually.ts'
import {
  directory,
  expectFacts,
  machine,
  order,
  restart,
  running,
  start,
  useSlotMachine,
} from './slot-controller.ts'
import { NEW, OLD } from './two-slots.ts'

const rollbackOrder = (step: OsSpec['step']): OsSpec => ({ number: 2, target: null, window: null, step })

useSlotMachine()

describe('an OS image download', () => {
  test('reports its progress in steps of 5%, and reports a problem if the image’s source does not answer', async () => {
    const seen: ObservedOsState['fetched'][] = []
    const problems = new Set<string | null>()
    const downloadFinished = Promise.withResolvers<void>()
    const slots = start({
      prepare: async (_target, _signal, onProgress) => {
        onProgress({ bytes: 0, size: null, problem: 'the origin does not answer' })
        for (let bytes = 0; bytes <= 1_000; bytes++) onProgress({ bytes, size: 1_000, problem: null })
        await downloadFinished.promise
        return { path: '/image', digest: NEW, size: 1_000, version: 'v2', ref: null }
      },
      onObserved: (facts) => {
        problems.add(facts.problem)
        if (facts.fetched !== null) seen.push(facts.fetched)
      },
    })
    await expectFacts({ staged: null, fetched: null })
    slots.apply(order({ kind: 'stage' }))
    await expectFacts({ fetched: { bytes: 1_000, size: 1_000 } })
    expect(problems).toContain('the origin does not answer')
    expect(seen.map((fetched) => fetched?.bytes)).toEqual(Array.from({ length: 21 }, (_, i) => i * 50))
    downloadFinished.resolve()
    await expectFacts({ staged: 1, fetched: null, problem: null })
  })

  test('is no longer reported while the downloaded image is written to its slot', async () => {
    const writing = Promise.withResolvers<void>()
    const written = Promise.withResolvers<void>()
    const { stage } = machine
    machine.stage = async (image) => {
      writing.resolve()
      await written.promise
      await stage.call(machine, image)
    }
    const slots = start({
      prepare: async (_target, _signal, onProgress) => {
        onProgress({ bytes: 950, size: 1_000, problem: 'the origin does not answer' })
        return { path: '/image', digest: NEW, size: 1_000, version: 'v2', ref: null }
      },
    })
    await expectFacts({ staged: null })
    slots.apply(order({ kind: 'stage' }))
    await writing.promise
    await expectFacts({ staged: null, fetched: null, problem: null }).finally(written.resolve)
    await expectFacts({ staged: 1 })
  })
})

test('a machine reports a problem, including the read error, for as long as its OS slots cannot be read', async () => {
  const { status } = machine
  const fail = async () => {
    throw new SlotError('MUSTER_E_SLOT_LAYOUT', 'slots.json is damaged', 'remove it')
  }
  const problem = 'its slots cannot be read: slots.json is damaged; remove it'
  machine.status = fail
  start()
  await expectFacts({ engine: 'test', booted: { slot: null, digest: null, version: null }, problem })
  machine.status = status
  await expectFacts({ booted: { slot: 'active', digest: OLD, version: null }, problem: null })
  machine.status = fail
  await expectFacts({ booted: { slot: 'active', digest: OLD, version: null }, problem })
})

test('muster keeps re-marking the OS image as on trial during a trial boot, so that no other program can confirm the image early', async () => {
  let markCount = 0
  machine.begin = async () => {
    if (machine.isTried) markCount += 1
  }
  machine.armed = { attempt: 7, digest: NEW }
  machine.boot()
  start()
  await eventually(() => expect(markCount).toBeGreaterThan(3))
})

test('a machine does not schedule a trial boot of its staged OS image if the rollout’s target has changed to a different image', async () => {
  const wanted = 'c'.repeat(64)
  const slots = start({
    prepare: async ({ images }) => ({
      path: '/image',
      digest: images[0]?.digest ?? '',
      size: 3,
      version: 'v2',
      ref: null,
    }),
  })
  slots.apply(order({ kind: 'stage' }))
  await expectFacts({ staged: 1 })

  slots.apply(order({ kind: 'drain', attempt: 7 }, wanted))
  await expectFacts({ staged: null, armed: null, problem: expect.stringContaining('not staged') })
  expect(machine.calls).not.toContain('empty')

  slots.apply(order({ kind: 'stage' }, wanted))
  await expectFacts({ staged: 1, problem: null })
  slots.apply(order({ kind: 'drain', attempt: 7 }, wanted))
  await expectFacts({ drained: 7 })
  expect(machine.armed).toEqual({ attempt: 7, digest: wanted })
})

describe('a machine that upgrades its OS in a rollout', () => {
  test.each([false, true])(
    'neither drains nor selects the image if its backup fails (stageArms: %s)',
    async (stageArms) => {
      machine.traits = { ...NO_TRAITS, stageArms }
      const slots = start({
        backUp: () => Promise.reject(datastoreError('backup.before-change', 'no space', 'free some')),
      })
      slots.apply(order({ kind: 'stage' }))
      await expectFacts({ staged: 1 })

      slots.apply(order({ kind: 'drain', attempt: 7 }))
      await expectFacts({
        armed: null,
        fallback: { attempt: 7, reason: 'did not reboot: no space (free some)' },
      })
      expect(machine.calls).not.toContain('empty')
    },
  )

  test('performs these steps in order: stage the image, drain, schedule the trial boot, reboot, confirm the image, uncordon', async () => {
    let slots = start()
    // The controller does not know the maintenance window yet.
    await expectFacts({ isInWindow: false })
    slots.apply(order({ kind: 'stage' }))
    await expectFacts({ isInWindow: true, staged: 1, drained: null, trial: null })
    slots.apply(order({ kind: 'drain', attempt: 7 }))
    await expectFacts({ drained: 7 })
    slots.apply(order({ kind: 'reboot', attempt: 7 }))
    await eventually(() => expect(machine.calls).toContain('reboot'))
    machine.boot()
    slots = await restart()
    // The plan is unchanged, and the reboot that it requests has already happened.
    slots.apply(order({ kind: 'reboot', attempt: 7 }))
    await expectFacts({
      trial: 7,
      trialForMs: 7_000,
      drained: null,
      booted: { slot: 'active', digest: NEW, version: null },
    })
    slots.apply(order({ kind: 'confirm', attempt: 7 }))
    await expectFacts({ trial: null, trialForMs: 0 })
    slots.apply(order({ kind: 'rest' }))
    await eventually(() => expect(machine.calls).toContain('restore'))
    expect(machine.calls).toEqual(['stage b', 'empty', 'arm 7', 'reboot', 'confirm 7', 'restore'])
  })

  test('still reports itself as drained after its daemon restarts, but not after the machine reboots', async () => {
    start().apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    running?.apply(order({ kind: 'drain', attempt: 7 }))
    await expectFacts({ drained: 7 })
    await restart()
    await expectFacts({ drained: 7, staged: 1 })
    // After another boot the node is not drained.
    await running?.stop()
    machine.boots += 1
    start()
    await expectFacts({ drained: null, staged: 1 })
  })

  test('requests a rollback and a reboot, and reports the reason, if the new image is found unhealthy', async () => {
    const slots = start()
    machine.armed = { attempt: 7, digest: NEW }
    machine.boot()
    slots.apply(order({ kind: 'rollback', attempt: 7, reason: 'no mesh' }))
    await eventually(() => expect(machine.calls).toEqual(['rollback 7', 'reboot']))
    machine.boots += 1
    await restart()
    await expectFacts({ fallback: { attempt: 7, reason: 'unhealthy: no mesh' } })
    expect(machine.calls).toEqual(['rollback 7', 'reboot'])
  })

  test('ignores confirm and rollback requests that belong to an earlier upgrade attempt', async () => {
    const slots = start()
    machine.armed = { attempt: 7, digest: NEW }
    machine.boot()
    slots.apply(order({ kind: 'confirm', attempt: 6 }))
    await expectFacts({ trial: 7 })
    slots.apply(order({ kind: 'rollback', attempt: 6, reason: 'x' }))
    slots.apply(order({ kind: 'wait' }))
    await slots.stop()
    expect(machine.calls).toEqual([])
  })
})

test('muster resumes an OS upgrade, and reports no failure, if the upgrade was interrupted before the trial boot was scheduled', async () => {
  machine.traits = { ...NO_TRAITS, armReboots: true }
  machine.fallback = { from: NEW, attempt: 7, reason: 'never-armed', evidence: '' }
  const slots = start()
  await expectFacts({ fallback: null })
  slots.apply(order({ kind: 'stage' }))
  await expectFacts({ staged: 1 })
  slots.apply(order({ kind: 'drain', attempt: 7 }))
  await expectFacts({ drained: 7, fallback: null })
  slots.apply(order({ kind: 'refuse', attempt: 7, reason: 'another image' }))
  await expectFacts({ drained: null, fallback: { attempt: 7, reason: 'another image' } })
})

describe('a requested rollback to the previous OS image', () => {
  beforeEach(() => {
    machine.booted = NEW
    machine.reversible = 7
  })

  test('drains the Node and reboots the machine without downloading an image', async () => {
    const slots = start({ prepare: () => Promise.reject(new Error('fetched')) })
    slots.apply(rollbackOrder({ kind: 'stage' }))
    await expectFacts({ isReversible: true, problem: null, drained: null })
    slots.apply(rollbackOrder({ kind: 'drain', attempt: 9 }))
    await expectFacts({ drained: 9 })
    await restart()
    await expectFacts({ drained: 9 })
    running?.apply(rollbackOrder({ kind: 'reboot', attempt: 9 }))
    await eventually(() => expect(machine.calls).toContain('reboot'))
    machine.boot()
    await restart()
    running?.apply(rollbackOrder({ kind: 'rest' }))
    await eventually(() => expect(machine.calls).toContain('restore'))
    await expectFacts({
      booted: { slot: 'active', digest: OLD, version: null },
      drained: null,
      fallback: null,
    })
    expect(machine.calls).toEqual(['empty', 'rollback 7', 'reboot', 'restore'])
  })

  test.each([
    [
      'continues despite pods that cannot be evicted if the machine is already unhealthy',
      true,
      PodsRemainError,
      { drained: 9 },
    ],
    [
      'is aborted if pods cannot be evicted and the machine is healthy',
      false,
      PodsRemainError,
      { fallback: { attempt: 9, reason: 'did not reboot: x' } },
    ],
    [
      'is aborted, even on an unhealthy machine, if the drain fails for a reason other than a blocked eviction',
      true,
      DrainError,
      { fallback: { attempt: 9, reason: 'did not reboot: x' } },
    ],
  ])('%s', async (_, isBroken, Failure, expected) => {
    const drainer = { drain: () => Promise.reject(new Failure('x', 'y')), uncordon: async () => undefined }
    start({ drainer, isBroken: () => isBroken }).apply(rollbackOrder({ kind: 'drain', attempt: 9 }))
    await expectFacts(expected)
  })

  test('leaves the reboot to the OS update tool if the tool’s rollback command includes a reboot', async () => {
    machine.traits = { ...NO_TRAITS, stageArms: true, rollbackReboots: true }
    const slots = start()
    slots.apply(rollbackOrder({ kind: 'drain', attempt: 9 }))
    await expectFacts({ drained: 9 })
    expect(machine.calls).toEqual(['empty'])
    slots.apply(rollbackOrder({ kind: 'reboot', attempt: 9 }))
    await eventually(() => expect(machine.calls).toEqual(['empty', 'rollback 7']))
  })

  test('fails with the reason and uncordons the Node if the OS update tool refuses to roll back', async () => {
    machine.rollback = () => Promise.reject(new SlotError('MUSTER_E_SLOT_LAYOUT', 'passive is empty', 'x'))
    const slots = start()
    slots.apply(rollbackOrder({ kind: 'drain', attempt: 9 }))
    await expectFacts({
      fallback: { attempt: 9, reason: 'cannot roll back: passive is empty' },
      drained: null,
    })
    expect(machine.calls).toEqual(['empty', 'restore'])
  })

  test('fails without a retry if the machine comes back from the reboot with an unchanged image', async () => {
    machine.former = NEW
    const slots = start()
    slots.apply(rollbackOrder({ kind: 'drain', attempt: 9 }))
    await expectFacts({ drained: 9 })
    slots.apply(rollbackOrder({ kind: 'reboot', attempt: 9 }))
    await eventually(() => expect(machine.calls).toContain('reboot'))
    machine.boot()
    await restart()
    running?.apply(rollbackOrder({ kind: 'drain', attempt: 9 }))
    const reason = 'rebooted to roll back, but booted the same system again'
    await expectFacts({ fallback: { attempt: 9, reason } })
    expect(machine.calls).toEqual(['empty', 'rollback 7', 'reboot', 'restore'])
  })
})

describe('if a requested reboot does not happen during an OS upgrade,', () => {
  const REFUSAL = 'systemctl reboot exited with code 1: Access denied'
  let isRefused: boolean
  const reboot = async (): Promise<void> => {
    machine.calls.push('reboot')
    if (isRefused) throw new Error(REFUSAL)
  }
  const reboots = (): number => machine.calls.filter((call) => call === 'reboot').length
  beforeEach(() => {
    isRefused = true
  })

  test('muster reports the reboot command’s error and keeps retrying the command', async () => {
    start({ reboot }).apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    running?.apply(order({ kind: 'drain', attempt: 7 }))
    await expectFacts({ drained: 7 })
    const problems = new Set<string | null>()
    await restart({
      reboot,
      onObserved: (now) => {
        if (reboots() > 0) problems.add(now.problem)
      },
    })
    running?.apply(order({ kind: 'reboot', attempt: 7 }))
    await eventually(() => expect(reboots()).toBeGreaterThan(3))
    expect(problems).toEqual(new Set([REFUSAL]))
    isRefused = false
    await expectFacts({ problem: null, drained: 7 })
    const before = reboots()
    // The fallback is not reported yet, so the plan is unchanged.
    machine.armed = null
    machine.boots += 1
    await restart({ reboot })
    running?.apply(order({ kind: 'reboot', attempt: 7 }))
    await expectFacts({ drained: null, problem: null })
    await running?.stop()
    expect(reboots()).toBe(before)
  })

  test('muster retries and reports a problem, even though the reboot command exited successfully', async () => {
    isRefused = false
    start({ reboot, shutdownTimeoutMs: 20 }).apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    running?.apply(order({ kind: 'drain', attempt: 7 }))
    await expectFacts({ drained: 7 })
    running?.apply(order({ kind: 'reboot', attempt: 7 }))
    await expectFacts({ problem: 'this machine was told to reboot, but is still running' })
    expect(reboots()).toBeGreaterThan(1)
  })

  test('muster still refuses to confirm an image that is being rolled back', async () => {
    start({ reboot })
    machine.armed = { attempt: 7, digest: NEW }
    machine.boot()
    running?.apply(order({ kind: 'rollback', attempt: 7, reason: 'no mesh' }))
    await expectFacts({ trial: 7, isLeaving: true, fallback: null, problem: REFUSAL })
    await restart({ reboot })
    running?.apply(order({ kind: 'confirm', attempt: 7 }))
    await expectFacts({ trial: 7, isLeaving: true, fallback: null, problem: null })
    isRefused = false
    const before = reboots()
    running?.apply(order({ kind: 'rollback', attempt: 7, reason: 'no mesh' }))
    await eventually(() => expect(reboots()).toBe(before + 1))
    expect(machine.calls.filter((call) => call !== 'reboot')).toEqual(['rollback 7'])
    machine.boots += 1
    machine.booted = OLD
    await restart({ reboot })
    await expectFacts({
      trial: null,
      isLeaving: false,
      fallback: { attempt: 7, reason: 'unhealthy: no mesh' },
    })
  })
})

describe('if staging an OS image also makes the image boot next,', () => {
  const requestDrain = (): void => running?.apply(order({ kind: 'drain', attempt: 7 }))

  test('muster downloads the image in advance, but delays staging until the rollout reaches the machine', async () => {
    machine.traits = { ...NO_TRAITS, stageArms: true }
    machine.prefetch = async () => {
      machine.calls.push('prefetch')
    }
    start().apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    expect(machine.calls).toEqual(['prefetch'])
    requestDrain()
    await expectFacts({ drained: 7 })
    expect(machine.calls).toEqual(['prefetch', 'stage b', 'arm 7', 'empty'])
  })

  test('muster sets the current image to boot next again after a failed drain', async () => {
    machine.traits = { ...NO_TRAITS, stageArms: true }
    const empty = () =>
      Promise.reject(new DrainError('default/web did not leave', 'let it run elsewhere too'))
    start({ drainer: { drain: empty, uncordon: async () => undefined } }).apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    requestDrain()
    await expectFacts({ fallback: { attempt: 7, reason: 'did not reboot: default/web did not leave' } })
    expect(machine.calls).toEqual(['stage b', 'arm 7', 'rollback 7'])
    expect(machine.armed).toBeNull()
  })

  test('muster skips the drain when staging shows that the machine is already up to date', async () => {
    machine.traits = { ...NO_TRAITS, stageArms: true }
    machine.stage = async () => undefined
    machine.adoptRunning = async ({ digest }) => {
      machine.booted = digest
      return true
    }
    start().apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    requestDrain()
    await expectFacts({
      booted: { slot: 'active', digest: NEW, version: null },
      drained: null,
      problem: null,
    })
    expect(machine.calls).toEqual([])
  })

  test('muster drains the Node before staging on systems where only a reboot can undo staging', async () => {
    machine.traits = { ...NO_TRAITS, stageArms: true, armReboots: true, rollbackReboots: true }
    const arm = machine.arm
    machine.arm = async (trial) => {
      if (machine.armed === null) await arm(trial)
    }
    start().apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    expect(machine.calls).toEqual([])
    requestDrain()
    await expectFacts({ drained: 7 })
    running?.apply(order({ kind: 'reboot', attempt: 7 }))
    await eventually(() => expect(machine.calls).toEqual(['empty', 'stage b', 'arm 7']))
  })
})

describe('when draining the Node for an OS upgrade,', () => {
  test('muster reports a drain error as a failed upgrade attempt, and schedules no trial boot', async () => {
    let isDrainBlocked = true
    const slots = start({
      drainer: {
        drain: async () => {
          machine.calls.push('empty')
          if (isDrainBlocked) throw new DrainError('default/web did not leave', 'let it run elsewhere too')
          return true
        },
        uncordon: async () => {
          machine.calls.push('restore')
        },
      },
    })
    slots.apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    slots.apply(order({ kind: 'drain', attempt: 7 }))
    const fallback = { attempt: 7, reason: 'did not reboot: default/web did not leave' }
    await expectFacts({ fallback, drained: null, problem: null })
    expect(machine.calls).toEqual(['stage b', 'empty', 'restore'])
    // A restarted daemon remembers the failure and does not drain again.
    await restart()
    running?.apply(order({ kind: 'drain', attempt: 7 }))
    await expectFacts({ fallback })
    expect(machine.calls).toHaveLength(3)
    isDrainBlocked = false
    running?.apply(order({ kind: 'drain', attempt: 8 }))
    await expectFacts({ drained: 8, fallback: null })
  })

  test('muster skips the later uncordon if the machine turns out to have no Node object', async () => {
    const slots = start({
      drainer: {
        drain: async () => false,
        uncordon: async () => {
          machine.calls.push('restore')
        },
      },
    })
    slots.apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1 })
    slots.apply(order({ kind: 'drain', attempt: 7 }))
    await expectFacts({ drained: 7 })
    slots.apply(order({ kind: 'rest' }))
    await slots.stop()
    expect(machine.calls).toEqual(['stage b', 'arm 7'])
  })
})

test('muster does not retry a failed update of the recovery system, and can still stage an OS image afterwards', async () => {
  machine.renewRecovery = async () => {
    machine.calls.push('renew')
    throw new SlotError('MUSTER_E_SLOT_SPACE', 'no room', 'make some')
  }
  const slots = start()
  slots.apply(order({ kind: 'wait' }))
  await expectFacts({ problem: null })
  slots.apply(order({ kind: 'rest' }))
  await eventually(() => expect(machine.calls).toEqual(['renew']))
  slots.apply(order({ kind: 'stage' }))
  await expectFacts({ staged: 1, problem: null })
  slots.apply(order({ kind: 'rest' }))
  await slots.stop()
  expect(machine.calls).toEqual(['renew', 'stage b'])
})

describe('staging an OS image (writing it to disk before the reboot)', () => {
  test('reports a problem while the disk is full, and succeeds on an automatic retry once there is space', async () => {
    let isFull = true
    const slots = start({
      prepare: async () => {
        if (isFull) throw new SlotError('MUSTER_E_SLOT_SPACE', 'no room', 'free some')
        return { path: '/image', digest: NEW, size: 3, version: null, ref: null }
      },
    })
    slots.apply(order({ kind: 'stage' }))
    await expectFacts({ problem: 'no room', staged: null })
    isFull = false
    await expectFacts({ problem: null, staged: 1 })
    expect(machine.calls).toEqual(['stage b'])
  })

  test('downloads nothing if a slot already contains the image', async () => {
    machine.other = NEW
    const slots = start({ prepare: () => Promise.reject(new Error('fetched')) })
    slots.apply(order({ kind: 'stage' }))
    await expectFacts({ staged: 1, problem: null })
    expect(machine.calls).toEqual(['stage b'])
    expect(machine.stagedFrom).toBe('a slot')
  })

  test('does nothing if the target image is already running', async () => {
    const slots = start({ prepare: () => Promise.reject(new Error('fetched')) })
    slots.apply(order({ kind: 'stage' }, OLD))
    await expectFacts({ staged: 1, problem: null })
  })

  test('is cancelled when the rollout no longer asks for that image', async () => {
    const downloads: AbortSignal[] = []
    const slots = start({
      prepare: (_target, signal) => {
        downloads.push(signal)
        return new Promise((_resolve, reject) =>
          signal.addEventListener('abort', () => reject(signal.reason)),
        )
      },
    })
    slots.apply(order({ kind: 'stage' }))
    await eventually(() => expect(downloads.map(({ aborted }) => aborted)).toEqual([false]))
    slots.apply(order({ kind: 'rest' }))
    await eventually(() => expect(downloads.map(({ aborted }) => aborted)).toEqual([true]))
    await expectFacts({ problem: null, staged: null })
  })
})

test('a corrupt OS upgrade progress file (rollout.json) is treated as if no upgrade were in progress', async () => {
  const { writeFile } = await import('node:fs/promises')
  await writeFile(join(directory, 'rollout.json'), '{"staged": 7')
  start()
  await expectFacts({ staged: null, drained: null })
})
