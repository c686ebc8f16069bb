import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { runNetworkTool } from '../../../../src/host/net/mesh/network-tools.ts'
import { testDirectory } from '../../../directories.ts'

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
