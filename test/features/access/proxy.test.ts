import { spawn } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { expect, it, onTestFinished, vi } from 'vitest'
import { proxyHost, registerWithProxy, runProxy } from '../../../src/features/access/cli/proxy.ts'

it('the CLI’s local proxy to the Kubernetes API exits 20 seconds after the last client process has exited', async () => {
  vi.useFakeTimers({ fakeNodeBuiltins: true })
  const tool = spawn('cat')
  onTestFinished(() => {
    vi.useRealTimers()
    tool.kill()
  })
  const host = proxyHost(randomUUID(), 'shop')
  const exited = vi.fn()
  void runProxy(host, () => Promise.reject(new Error('no tunnel is needed'))).then(exited)
  expect(await registerWithProxy(host, Number(tool.pid))).toBe(process.pid)
  await vi.advanceTimersByTimeAsync(60_000)
  tool.kill()
  await once(tool, 'exit')
  await vi.advanceTimersByTimeAsync(19_000)
  expect(exited).not.toHaveBeenCalled()
  await vi.advanceTimersByTimeAsync(1_000)
  expect(exited).toHaveBeenCalled()
  expect(await registerWithProxy(host, process.pid)).toBeNull()
})
