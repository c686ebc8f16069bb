import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs'
import fs from 'node:fs/promises'
import { syncBuiltinESMExports } from 'node:module'
import { createServer } from 'node:net'
import { networkInterfaces, tmpdir } from 'node:os'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { execa } from 'execa'
import { unpackTar } from 'modern-tar'
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest'
import { listenOnLoopback } from '../../../../lab/machines/free-port.ts'
import { CLUSTER } from '../../../../sim/engine/defaults.ts'
import type { ClusterSettings } from '../../../../src/core/base/settings.ts'
import { defaultKubernetesSettings } from '../../../../src/core/kubernetes/settings.ts'
import { answersTcp, isUdpRefused } from '../../../../src/host/net/reachability.ts'
import {
  type CheckName,
  reportCheck,
  runPreflightCheck,
} from '../../../../src/host/observe/preflight/checks.ts'
import type { PreflightConfig } from '../../../../src/host/observe/preflight/environment.ts'
import { run } from '../../../cli/run.ts'
import { putFile } from '../../../directories.ts'
import { useOnlyPrograms } from '../../base/faults.ts'

const SETTINGS: ClusterSettings = { ...CLUSTER, maxNodes: 10 }
const configWith = (
  cluster: Partial<ClusterSettings>,
  more: Partial<PreflightConfig> = {},
): PreflightConfig => ({
  cluster: { ...SETTINGS, ...cluster },
  etcd: [],
  k3s: { dataDirectory: null },
  root: '/nowhere',
  stateDirectory: '/var/lib/muster-of-nobody/state',
  interfaceName: 'muster0',
  meshPort: 51_871,
  mayServe: true,
  ...more,
})
const codesOf = async (check: CheckName, given: PreflightConfig): Promise<string[]> =>
  (await runPreflightCheck(check, given)).map(({ code }) => code)

const cleanups: (() => void)[] = []
afterEach(() => {
  for (const close of cleanups.splice(0)) close()
})

async function takenUdpPort(): Promise<number> {
  const socket = createSocket('udp4')
  cleanups.push(() => socket.close())
  socket.bind(0)
  await once(socket, 'listening')
  return socket.address().port
}

describe('a machine’s preflight checks report', () => {
  // This compares the probe with the real `ip`. wireguard.machine.test.ts covers every answer on any host.
  it('missing WireGuard exactly if this host’s kernel cannot create such an interface', {
    tags: ['root', 'iproute2'],
  }, async () => {
    const add = ['--net', 'ip', 'link', 'add', 'dev', 'w', 'type', 'wireguard']
    const tried = await execa('unshare', add, { reject: false })
    const bin = mkdtempSync(join(tmpdir(), 'muster-checks-'))
    cleanups.push(() => rmSync(bin, { recursive: true }), vi.unstubAllEnvs)
    for (const tool of ['ip', 'unshare'])
      symlinkSync((await execa('sh', ['-c', `command -v ${tool}`])).stdout, join(bin, tool))
    vi.stubEnv('PATH', bin)
    expect((await codesOf('programs', configWith({}))).includes('mesh.no-wireguard')).toBe(tried.failed)
  })

  it('a mesh port that is in use', async () => {
    const meshPort = await takenUdpPort()
    expect(await codesOf('ports', configWith({}, { meshPort }))).toEqual(['mesh.port-taken'])
    expect(await codesOf('ports', configWith({ vpnMode: 'none' }, { meshPort }))).toEqual([])
  })

  it('a mesh CIDR that overlaps a local network, even if `ip` cannot list the routes', {
    tags: ['network'],
  }, async () => {
    useOnlyPrograms({ ip: 'exit 1' })
    const own = Object.values(networkInterfaces())
      .flat()
      .find((info) => info?.family === 'IPv4' && !info.internal)
    expect(await codesOf('ranges', configWith({ vpnCidr: own?.cidr ?? '' }))).toEqual(['mesh.range-overlap'])
  })

  it('a pod CIDR that overlaps a local network, with a hint to set --cluster-cidr', {
    tags: ['network'],
  }, async () => {
    const own = Object.values(networkInterfaces())
      .flat()
      .find((info) => info?.family === 'IPv4' && !info.internal)
    const k3s = (range: string) => ({
      ...defaultKubernetesSettings(),
      server: { ...defaultKubernetesSettings().server, args: [`--cluster-cidr=${range}`] },
    })
    const given = configWith({ vpnMode: 'none', distribution: 'k3s', k3s: k3s(own?.cidr ?? '') })
    const problems = await runPreflightCheck('ranges', given)
    expect(problems).toMatchObject([
      { code: 'k3s.range-overlap', hint: expect.stringContaining('args: [--cluster-cidr=') },
    ])
    expect(
      await codesOf(
        'ranges',
        configWith({ vpnMode: 'none', distribution: 'k3s', k3s: k3s('198.18.0.0/24') }),
      ),
    ).toEqual([])
  })

  it('insufficient disk space', async () => {
    expect(await codesOf('disk', configWith({}, { stateDirectory: '/proc/self' }))).toEqual(['disk.small'])
    expect(await codesOf('disk', configWith({}))).toEqual([])
  })
})

describe('the firewall probe', () => {
  it('reports a UDP packet as refused if the target port is closed, but not if the port is open', async () => {
    const port = await takenUdpPort()
    expect(await isUdpRefused('127.0.0.1', port)).toBe(false)
    for (const close of cleanups.splice(0)) close()
    expect(await isUdpRefused('127.0.0.1', port)).toBe(true)
  })

  it('treats both an accepted and a refused TCP connection as reachable', async () => {
    const server = createServer()
    const port = await listenOnLoopback(server)
    expect(await answersTcp('127.0.0.1', port)).toBe(true)
    server.close()
    await once(server, 'close')
    expect(await answersTcp('127.0.0.1', port)).toBe(true)
  })
})

describe('a preflight check that throws', () => {
  const config = configWith({ vpnMode: 'none', distribution: 'none' })
  beforeEach(() => {
    const statfs = vi.spyOn(fs, 'statfs').mockRejectedValue(new Error('input/output error'))
    syncBuiltinESMExports()
    cleanups.push(() => statfs.mockRestore(), syncBuiltinESMExports)
  })
  const UNCHECKED = {
    name: 'disk',
    untested: true,
    about: 'not checked, because of an error: input/output error',
  }

  it('does not delay the bootstrap, and is shown as not checked in a report', async () => {
    expect(await runPreflightCheck('disk', config)).toEqual([])
    expect(await reportCheck('disk', config)).toMatchObject(UNCHECKED)
  })

  it('is shown as not checked in the support archive of a machine without a daemon', async () => {
    const directory = useOnlyPrograms({})
    const token = (await run(['token', 'new', '--expect', '1', '--network', 'shop'])).stdout.trim()
    const settings = `muster: {token: ${token}, state: ${directory}/state, vpn: {mode: none}, distribution: {kind: none}}`
    const archive = join(directory, 'archive.tar.gz')
    const env = { MUSTER_SOCKET: join(directory, 'nobody.sock') }
    await run(['support', archive, '--config', putFile(join(directory, 'muster.yaml'), settings, 0o600)], {
      env,
    })

    const entries = await unpackTar(gunzipSync(await fs.readFile(archive)))
    const checks = entries.find(({ header }) => header.name.endsWith('/checks.json'))
    expect(JSON.parse(Buffer.from(checks?.data ?? []).toString())).toContainEqual({
      ...UNCHECKED,
      problems: [],
    })
  })
})
