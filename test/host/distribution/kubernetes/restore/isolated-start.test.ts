import { expect, it, vi } from 'vitest'
import { k3sDistro } from '../../../../../src/host/distribution/k3s/k3s.ts'
import {
  ISOLATION_TIMEOUT_MS,
  IsolatedStart,
  type RestoreCorrection,
} from '../../../../../src/host/distribution/kubernetes/restore/isolated-start.ts'
import { putFile, testDirectory } from '../../../../directories.ts'
import { directoriesIn, k3sOrder, MACHINE, pathsIn } from '../../k3s/fixtures.ts'

const RESET = k3sOrder({ action: 'reset', epoch: 2 })

function server(correction: Partial<RestoreCorrection> = {}, stateDirectory = testDirectory()) {
  const log = vi.fn()
  const isolation = new IsolatedStart({
    stateDirectory,
    log,
    corrections: () => [{ isNeeded: async () => true, apply: async () => true, ...correction }],
    connect: async () => ({ close: () => undefined }) as never,
  })
  return { isolation, log, stateDirectory }
}

it('a server stays isolated after each reset until the corrections are complete', async () => {
  const apply = vi.fn().mockRejectedValueOnce(new Error('the API is starting')).mockResolvedValueOnce(false)
  const { isolation, log } = server({ apply: apply.mockResolvedValue(true) })
  expect(await isolation.beginStart(RESET, 0)).toBe(true)

  for (const isOver of [false, false, true]) {
    await isolation.correct(RESET, 1)
    expect([isolation.isActive(RESET), isolation.isOver(RESET, 1)]).toEqual([true, isOver])
  }
  expect([await isolation.beginStart(RESET, 2), isolation.isActive(RESET)]).toEqual([false, false])
  expect(log).not.toHaveBeenCalled()

  expect(await isolation.beginStart({ ...RESET, epoch: 3 }, ISOLATION_TIMEOUT_MS)).toBe(true)
})

it('a new daemon repeats the corrections unless the server has started normally since', async () => {
  const { isolation, stateDirectory } = server()
  await isolation.correct(RESET, 0)
  expect(await server({}, stateDirectory).isolation.beginStart(RESET, 0)).toBe(true)

  await isolation.beginStart(RESET, 0)
  expect(await server({}, stateDirectory).isolation.beginStart(RESET, 0)).toBe(false)
})

it('a server starts normally if it has not reset the datastore, or has nothing to correct', async () => {
  expect(await server().isolation.beginStart({ ...RESET, action: 'join' }, 0)).toBe(false)

  const { isolation, log } = server({ isNeeded: async () => false })
  expect([await isolation.beginStart(RESET, 0), isolation.isActive(RESET)]).toEqual([false, false])
  expect(log).not.toHaveBeenCalled()
})

it('corrections that keep failing delay the recovery only for a limited time, and are reported', async () => {
  const { isolation, log } = server({ apply: () => Promise.reject(new Error('a policy refuses it')) })
  await isolation.correct(RESET, 0)
  expect(await isolation.beginStart(RESET, ISOLATION_TIMEOUT_MS - 1)).toBe(true)
  expect(await isolation.beginStart(RESET, ISOLATION_TIMEOUT_MS)).toBe(false)
  expect(log).toHaveBeenCalledWith('warn', 'datastore.not-corrected', { message: 'a policy refuses it' })
})

it('waiting for the other servers does not use up the time for the corrections', async () => {
  const isNeeded = vi.fn().mockRejectedValueOnce(new Error('too few servers responded'))
  const { isolation } = server({ isNeeded: isNeeded.mockResolvedValue(true) })
  await expect(isolation.beginStart(RESET, 0)).rejects.toThrow('too few servers')
  expect(await isolation.beginStart(RESET, ISOLATION_TIMEOUT_MS)).toBe(true)

  // The time also ends for a process that exits before its first poll.
  expect(await isolation.beginStart(RESET, 2 * ISOLATION_TIMEOUT_MS)).toBe(false)
})

it.for([
  ['NodeRestriction', ['MutatingAdmissionWebhook,ValidatingAdmissionWebhook']],
  ['NodeRestriction,MutatingAdmissionWebhook', ['ValidatingAdmissionWebhook']],
  ['ValidatingAdmissionWebhook,MutatingAdmissionWebhook', []],
] as const)(
  'an isolated k3s disables no admission plugin that its owner enables: %s',
  ([enabled, disabled]) => {
    const root = testDirectory()
    putFile(
      `${pathsIn(root).config}.d/owner.yaml`,
      `kube-apiserver-arg: ["enable-admission-plugins=${enabled}"]`,
    )
    const distro = k3sDistro({ ...directoriesIn(root), externalDatastore: () => null })
    const { args } = distro.launch(RESET, {
      machine: MACHINE,
      target: null,
      version: null,
      isNew: false,
      isIsolated: true,
    })
    expect(args).toContain('--disable-agent')
    expect(args.flatMap((arg) => arg.split('disable-admission-plugins=')[1] ?? [])).toEqual(disabled)
  },
)
