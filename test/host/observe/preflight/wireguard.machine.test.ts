/** The preflight check for WireGuard, with a kernel and programs that do not depend on the host. */
import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { expect, it, onTestFinished, vi } from 'vitest'
import { CLUSTER } from '../../../../sim/engine/defaults.ts'
import { runPreflightCheck } from '../../../../src/host/observe/preflight/checks.ts'
import { testDirectory } from '../../../directories.ts'

const kernelFiles = vi.hoisted(() => new Map<string, boolean>())
vi.mock('node:fs', async (original) => {
  const fs = await original<typeof import('node:fs')>()
  return { ...fs, existsSync: (path: string) => kernelFiles.get(path) ?? fs.existsSync(path) }
})

type Part = 'loaded module' | 'loadable module' | 'wireguard-go' | 'tun'

it.for<[Part[], string[]]>([
  [['loaded module'], []],
  [['loadable module'], []],
  [['wireguard-go', 'tun'], []],
  [['wireguard-go'], ['mesh.no-tun']],
  [['tun'], ['mesh.no-wireguard']],
])('on a machine that has %j, the preflight check reports %j', async ([parts, expected]) => {
  const bin = testDirectory()
  const install = (name: string, script = ''): void =>
    writeFileSync(join(bin, name), `#!/bin/sh\n${script}\n`, { mode: 0o755 })
  install('ip')
  install('wg')
  install(
    'unshare',
    parts.includes('loadable module') ? '' : 'echo "Error: Unknown device type." >&2; exit 2',
  )
  if (parts.includes('wireguard-go')) install('wireguard-go')
  kernelFiles.set('/sys/module/wireguard', parts.includes('loaded module'))
  kernelFiles.set('/dev/net/tun', parts.includes('tun'))
  vi.stubEnv('PATH', bin)
  onTestFinished(() => void vi.unstubAllEnvs())

  const problems = await runPreflightCheck('programs', {
    cluster: { ...CLUSTER, maxNodes: 10, distribution: 'none' },
    etcd: [],
    k3s: { dataDirectory: null },
    root: bin,
    stateDirectory: bin,
    interfaceName: 'muster0',
    meshPort: 51_871,
    mayServe: true,
  })
  expect(problems.map(({ code }) => code)).toEqual(expected)
})
