import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { runNetworkTool } from '../../../../src/host/net/mesh/network-tools.ts'
import { testDirectory } from '../../../directories.ts'
import { eventually } from '../../../eventually.ts'
import { fakePrograms } from '../fake-programs.ts'

it('muster passes the private key to `wg` through a pipe, because AppArmor stops `wg` from reading key files outside /etc/wireguard', async () => {
  const directory = testDirectory()
  onTestFinished(() => {
    vi.unstubAllEnvs()
  })
  const script = '#!/bin/sh\n[ -p "$1" ] && read -r key <"$1" && echo "$key $2"\nexit 3'
  writeFileSync(join(directory, 'wg'), script, { mode: 0o755 })
  vi.stubEnv('PATH', directory)
  const outcome = await runNetworkTool('wg', ['/dev/fd/0', '$(literal) *'], { secret: 'a+b/c=\n' })
  expect(outcome).toMatchObject({ exitCode: 3, stdout: 'a+b/c= $(literal) *' })
})

it('a `wg` that hangs is reported after 10 s, and the next call works', async () => {
  const calls = fakePrograms({ wg: '[ "$1" = hang ] && exec /bin/sleep 600; echo done' })
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] })
  onTestFinished(() => void vi.useRealTimers())
  const failure = runNetworkTool('wg', ['hang']).catch((error: Error) => error.message)
  await eventually(() => expect(calls()).toEqual(['wg hang']))

  vi.advanceTimersByTime(10_000)
  expect(await failure).toContain('wg hang failed: no answer in 10 s')
  expect(await runNetworkTool('wg', ['show'])).toMatchObject({ ok: true, stdout: 'done' })
})
