import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { DrainError, type NodeDrainer } from '../../../../src/host/distribution/node-drainer.ts'
import { startGuardedCommandDrain } from '../../../../src/host/os/guarded-commands/drain.ts'
import { putFile, testDirectory } from '../../../directories.ts'
import { shortenSleeps } from '../../downloads/clocks.ts'

function machine(drain: NodeDrainer['drain'] = async () => true) {
  const directory = testDirectory()
  const node = { act: 7 as number | null, isCordoned: false, looks: 0 }
  const start = () => {
    const service = startGuardedCommandDrain({
      markerPath: join(directory, 'emptied'),
      drainer: {
        drain: (signal) => {
          node.isCordoned = true
          return drain(signal)
        },
        uncordon: async () => {
          node.isCordoned = false
        },
      },
      heldLock: () => {
        node.looks += 1
        return node.act
      },
      pollMs: 5,
    })
    onTestFinished(service.stop)
    return service
  }
  return { node, start }
}

it('a machine stays drained across a reboot, and is uncordoned once the disruption lock is released', async () => {
  const { node, start } = machine()
  const before = start()
  expect(before.requestDrain(7)).toMatchObject({ ok: false, later: true })
  await expect.poll(() => before.requestDrain(7).ok).toBe(true)
  await before.stop()

  node.looks = 0
  start()
  await expect.poll(() => node.looks).toBeGreaterThan(2)
  expect(node.isCordoned).toBe(true)
  node.act = null
  await expect.poll(() => node.isCordoned).toBe(false)
})

it('if the drain before a guarded command fails, the caller gets an error that names the pod that was not evicted and suggests a fix', async () => {
  const { start } = machine(() =>
    Promise.reject(new DrainError('shop/till-0 did not leave', 'fix its budget')),
  )
  const service = start()
  await expect
    .poll(() => service.requestDrain(7))
    .toEqual({ ok: false, later: false, message: 'shop/till-0 did not leave', hint: 'fix its budget' })
})

it('releasing a guarded command’s disruption lock cancels an unfinished drain and uncordons the Node', async () => {
  const { node, start } = machine(
    (signal) => new Promise((_, reject) => signal.addEventListener('abort', () => reject(signal.reason))),
  )
  start().requestDrain(7)
  expect(node.isCordoned).toBe(true)
  node.act = null
  await expect.poll(() => node.isCordoned).toBe(false)
})

it('a drain for a guarded command is refused unless the machine holds the disruption lock for that command', () => {
  const { node, start } = machine()
  expect(start().requestDrain(8)).toMatchObject({ ok: false, later: false })
  expect(node.isCordoned).toBe(false)
})

it('uncordoning after a guarded command is retried until the API server responds', async () => {
  shortenSleeps()
  const mark = putFile(join(testDirectory(), 'emptied'), '')
  const uncordon = vi.fn(async () => undefined).mockRejectedValueOnce(new Error('connection refused'))

  const service = startGuardedCommandDrain({
    markerPath: mark,
    drainer: { drain: async () => true, uncordon },
    heldLock: () => null,
  })
  onTestFinished(service.stop)

  await expect.poll(() => existsSync(mark)).toBe(false)
  expect(uncordon).toHaveBeenCalledTimes(2)
})
