import { setImmediate as nextTurn } from 'node:timers/promises'
import { expect, it } from 'vitest'
import { SerialQueue } from '../../../src/host/base/serial-queue.ts'

it('SerialQueue starts each job asynchronously, after the previous job has finished', async () => {
  const queue = new SerialQueue()
  const seen: string[] = []
  for (const name of ['a', 'b'])
    void queue.run(async () => {
      seen.push(`${name} begins`)
      await nextTurn()
      seen.push(`${name} ends`)
    })
  seen.push('queued')
  await queue.idle()
  expect(seen).toEqual(['queued', 'a begins', 'a ends', 'b begins', 'b ends'])
})

it('SerialQueue reports a failure only to the caller of the failed job', async () => {
  const queue = new SerialQueue()
  const failed = queue.run(() => Promise.reject(new Error('the disk is full')))
  const others = Promise.all([queue.idle(), queue.run(() => 7)])
  await expect(failed).rejects.toThrow('the disk is full')
  expect(await others).toEqual([undefined, 7])
})
