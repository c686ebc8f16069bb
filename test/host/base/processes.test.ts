import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { expect, it, onTestFinished } from 'vitest'
import {
  findProcess,
  readStartTime,
  signalIfRunning,
  terminateProcess,
} from '../../../src/host/base/processes.ts'
import { defined } from '../../defined.ts'

async function startSleeper(prefix: string) {
  const child = spawn('sh', ['-c', `${prefix} echo ready; exec sleep 600`])
  onTestFinished(() => void child.kill('SIGKILL'))
  await once(child.stdout, 'data')
  return { pid: defined(child.pid), exit: once(child, 'exit') }
}

it.each([
  ['SIGTERM', 'exits on SIGTERM', '', 600_000],
  ['SIGKILL', 'still runs after the grace period', 'trap "" TERM;', 50],
])('terminateProcess uses %s for a process that %s', async (signal, _, prefix, graceMs) => {
  const { pid, exit } = await startSleeper(prefix)
  await terminateProcess(pid, () => readStartTime(pid) !== null, graceMs)
  expect(readStartTime(pid)).toBeNull()
  expect(await exit).toEqual([null, signal])
})

it('terminateProcess returns after its time limit if the process seems to survive SIGKILL', async () => {
  const { pid, exit } = await startSleeper('trap "" TERM;')
  await terminateProcess(pid, () => true, 0, 50)
  expect(await exit).toEqual([null, 'SIGKILL'])
  expect(() => signalIfRunning(pid, 'SIGCONT')).not.toThrow()
})

it('a search skips a process that exits while it is being examined', async () => {
  const { pid, exit } = await startSleeper('')
  const found = await findProcess(async (candidate) => {
    if (candidate !== pid) return false
    process.kill(pid, 'SIGKILL')
    await exit
    return true
  })
  expect(found).toBeNull()
})
