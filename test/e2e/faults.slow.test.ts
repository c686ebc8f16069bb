import { cpSync, existsSync, mkdirSync, readdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { succeeded } from '../../lab/machines/host.ts'
import { CONFIG_PATH, STATE_PATH } from '../../lab/machines/lab.ts'
import { until } from '../../lab/machines/until.ts'
import type { StatusDocument } from '../../src/core/status/status.ts'
import { putFile } from '../directories.ts'
import { type Cluster, createCluster, genesisOf, keys, logged, TIMEOUT_MS, untilReady } from './cluster.ts'

let cluster: Cluster

beforeAll(async () => {
  // Each machine forms its own cluster, and finds others only through configured addresses.
  cluster = await createCluster({
    name: 'faults',
    hosts: 1,
    expect: 1,
    discovery: { mdns: false },
    more: { settle: '0s' },
  })
})
afterAll(() => cluster?.lab.destroy())

const newHost = (): Promise<LabHost> => cluster.lab.addHost()

const sh = async (host: LabHost, script: string): Promise<string> =>
  (await succeeded(host.exec(['sh', '-c', script]))).stdout

/** Waits until the status shows the problem. */
async function untilProblem(host: LabHost, code: string): Promise<StatusDocument['problems'][number]> {
  const find = ({ problems }: StatusDocument) => problems.find((problem) => problem.code === code)
  const status = await host.untilStatus(code, (seen) => find(seen) !== undefined, TIMEOUT_MS)
  const problem = find(status)
  if (problem === undefined) throw new Error(`no ${code}`)
  return problem
}

const untilStage = (host: LabHost, stage: StatusDocument['self']['stage']): Promise<StatusDocument> =>
  host.untilStatus(stage, ({ self }) => self.stage === stage, TIMEOUT_MS)

const idOf = (host: LabHost): unknown => logged(host, 'node.started').at(-1)?.id

describe('the CLI', () => {
  it.for([
    {
      what: 'a token with a typing error',
      text: `muster:\n  token: TOKEN\n  distribution: {kind: none}\n`,
      says: ['wrong.yaml:2: muster.token', 'checksum'],
    },
    {
      what: 'invalid YAML',
      text: `muster:\n  token: [\n`,
      says: ['wrong.yaml:'],
    },
    {
      what: 'an unknown key',
      text: `muster:\n  vpn: {cdir: 10.99.0.0/16}\n  distribution: {kind: none}\n`,
      says: ['wrong.yaml:2: muster.vpn.cdir: unknown key', 'cidr'],
    },
    {
      what: 'an unknown kind of distribution',
      text: `muster:\n  token: TOKEN\n  distribution: {kind: swarm}\n`,
      says: ['muster.distribution.kind', 'k3s', 'etcd', 'none'],
    },
  ])(
    'exits with 2 and says where the error is if the configuration file contains $what',
    async ({ text, says }) => {
      const host = cluster.host(1)
      // Change one letter. The error must never print the token.
      const typo = cluster.token.slice(0, -1) + (cluster.token.endsWith('x') ? 'y' : 'x')
      const path = cluster.lab.share('wrong.yaml', text.replace('TOKEN', typo))
      const { exitCode, stderr, stdout } = await host.up({
        upArguments: ['--config', path, '--state', STATE_PATH],
      })
      expect(exitCode, stderr).toBe(2)
      for (const word of says) expect(stderr).toContain(word)
      expect(stderr).toContain('hint: ')
      expect(stderr + stdout).not.toContain(typo)
      expect(existsSync(host.access.stateDirectory)).toBe(false)
    },
  )

  it('exits with 2 if the configuration file is missing', async () => {
    const { exitCode, stderr } = await cluster.host(1).up({ upArguments: ['--config', '/nowhere.yaml'] })
    expect(exitCode, stderr).toBe(2)
    expect(stderr).toContain('/nowhere.yaml')
  })

  it('exits with 3 and prints a hint if `muster status` finds no running daemon', async () => {
    const { exitCode, stderr, stdout } = await cluster.host(1).muster(['status'])
    expect(exitCode, stderr).toBe(3)
    expect(stderr).toContain('/run/muster.sock')
    expect(stderr).toContain('hint: ')
    expect(stdout).toBe('')
  })
})

describe('the muster daemon', () => {
  it('exits with 1 if its state directory is read-only, and starts with the same node ID once the directory is writable again', async () => {
    const host = await newHost()
    await host.startDaemon()
    const genesis = genesisOf(await untilReady([host]))
    const id = idOf(host)
    await host.stop()
    const before = readFileSync(join(host.access.stateDirectory, 'state'))
    await sh(host, `mount --bind ${STATE_PATH} ${STATE_PATH} && mount -o remount,bind,ro ${STATE_PATH}`)
    const { exitCode, stderr } = await host.up()
    expect(exitCode, stderr).toBe(1)
    expect(stderr).toContain(STATE_PATH)
    expect(stderr).toMatch(/hint: mount that file system read-write/)
    expect(readFileSync(join(host.access.stateDirectory, 'state'))).toEqual(before)

    await sh(host, `umount ${STATE_PATH}`)
    await host.startDaemon()
    expect(genesisOf(await untilReady([host]))).toBe(genesis)
    expect(idOf(host)).toBe(id)
  })

  it('exits with 1 and suggests freeing space if the disk of its state directory is full at start-up', async () => {
    const host = await newHost()
    await sh(host, `mkdir ${STATE_PATH} && mount -t tmpfs -o size=64k tmpfs ${STATE_PATH}`)
    await fill(host)
    const { exitCode, stderr } = await host.up()
    expect(exitCode, stderr).toBe(1)
    expect(stderr).toContain(STATE_PATH)
    expect(stderr).toMatch(/no space/)
    expect(stderr).toMatch(/hint: free some space/)
  })

  it('reports store.failed if the disk of its state directory fills up, and continues without a restart once space is freed', async () => {
    const host = await newHost()
    const late = await newHost()
    await sh(host, `mkdir ${STATE_PATH} && mount -t tmpfs -o size=1m tmpfs ${STATE_PATH}`)
    await host.startDaemon({ upArguments: cluster.upWith('in-memory', { more: { allow_ephemeral: true } }) })
    const genesis = genesisOf(await untilReady([host]))
    await fill(host)
    const discovery = { mdns: false, peers: [host.address] }
    // This machine could bootstrap alone, but first waits for peers.
    await late.startDaemon({ upArguments: cluster.upWith('late', { discovery, more: { settle: '1m' } }) })
    const problem = await untilProblem(host, 'store.failed')
    expect(problem).toMatchObject({ severity: 'error', message: expect.stringContaining('no space') })
    expect(problem.hint).toContain('free some space')
    expect((await late.status())?.self.role).toBe('pending')

    await sh(host, `rm ${STATE_PATH}/filler`)
    const view = await untilReady([host, late])
    expect(genesisOf(view)).toBe(genesis)
    expect(logged(host, 'store.recovered')).toHaveLength(1)
    expect(logged(host, 'node.started')).toHaveLength(1)
  })

  it('forms a cluster although it cannot save its optional files', async () => {
    const host = await newHost()
    for (const name of ['machine.json', 'silence.json', 'reached-members.json']) {
      putFile(join(host.access.stateDirectory, name, 'obstacle'), '')
    }
    await host.startDaemon()
    await untilReady([host])
    expect(logged(host, 'daemon.rejection')).toEqual([])
  })

  it('starts, and logs a warning, although it has no space for a configured manifest', async () => {
    const host = await newHost()
    const { stdout: token } = await host.muster(['token', 'new', '--expect', '3', '--network', 'full'])
    const content = `{apiVersion: v1, kind: ConfigMap, metadata: {name: shop}, data: {a: ${'x'.repeat(9_000)}}}`
    const distribution = { kind: 'k3s', manifests: [{ name: 'shop', content }] }
    const muster = { token: token.trim(), discovery: { mdns: false }, distribution }
    const path = cluster.lab.share('manifest.yaml', JSON.stringify({ muster }))
    await sh(host, `mkdir -p ${STATE_PATH}/content && mount -t tmpfs -o size=4k none ${STATE_PATH}/content`)

    await host.startDaemon({ upArguments: ['--config', path, '--state', STATE_PATH] })
    await untilStage(host, 'discovering')
    expect(logged(host, 'manifest.not-stored')).toMatchObject([{ name: 'shop' }])
  })

  it('reports state.ephemeral and does not bootstrap if its state directory is on a tmpfs', async () => {
    const host = await newHost()
    await sh(host, `mkdir ${STATE_PATH} && mount -t tmpfs tmpfs ${STATE_PATH}`)
    await host.startDaemon()
    const problem = await untilProblem(host, 'state.ephemeral')
    expect(problem.message).toContain(`${STATE_PATH} is a tmpfs`)
    expect(problem.hint).toContain('--state')
    const status = await untilStage(host, 'blocked')
    expect(status.cluster.id).toBeNull()
    expect(status.waitingFor.join()).toContain('an operator')
  })

  it('is blocked with the problem state.damaged if its state file is corrupt, and keeps both that file and the etcd data', async () => {
    const host = await newHost()
    const upArguments = cluster.upWith('etcd', { distribution: 'etcd' })
    await host.startDaemon({ upArguments })
    const view = await untilReady([host])
    const address = view.get(host.index)?.self.address ?? ''
    await keys.put(host, [address], 'kept', 'through the damage')
    await host.stop()
    const directory = host.access.stateDirectory
    const bytes = readFileSync(join(directory, 'state'))
    bytes.writeUInt8(bytes.readUInt8(100) ^ 1, 100)
    writeFileSync(join(directory, 'state'), bytes)
    const etcd = await host.processes('etcd')

    for (const time of ['at the first start', 'at the second']) {
      await host.startDaemon({ upArguments })
      const problem = await untilProblem(host, 'state.damaged')
      const [kept] = readdirSync(directory).filter((name) => name.startsWith('state.damaged-'))
      expect(problem.message, time).toContain(`${STATE_PATH}/${kept}`)
      expect(problem.hint, time).toContain('muster reset')
      expect(readFileSync(join(directory, kept ?? ''))).toEqual(bytes)
      const status = await untilStage(host, 'blocked')
      expect(status.cluster.id).toBeNull()
      await host.stop()
    }
    expect(await host.processes('etcd')).toEqual(etcd)
    expect(await keys.get(host, [address], 'kept')).toBe('through the damage')
  })

  it('is blocked until `muster adopt` is run if its state directory was copied from another machine', async () => {
    const old = await newHost()
    const successor = await newHost()
    await old.startDaemon()
    const genesis = genesisOf(await untilReady([old]))
    await cluster.lab.powerOff(old)
    cpSync(old.access.stateDirectory, successor.access.stateDirectory, { recursive: true })

    await successor.startDaemon()
    const problem = await untilProblem(successor, 'state.other-machine')
    expect(problem.hint).toContain('muster adopt')
    expect(problem.hint).toContain('muster reset')
    await untilStage(successor, 'blocked')
    await succeeded(successor.muster(['adopt']))
    expect(genesisOf(await untilReady([successor]))).toBe(genesis)
    expect(idOf(successor)).toBe(idOf(old))
    const again = await successor.muster(['adopt'])
    expect(again.exitCode, again.stderr).toBe(1)
  })

  it('exits with 1 if another daemon already uses the same state directory', async () => {
    const host = await newHost()
    await host.startDaemon()
    await untilReady([host])
    const { exitCode, stderr } = await host.up({
      upArguments: ['--config', CONFIG_PATH, '--state', STATE_PATH, '--socket', '/run/second.sock'],
    })
    expect(exitCode, stderr).toBe(1)
    expect(stderr).toContain('in use by another muster')
    await untilStage(host, 'ready')
  })
})

async function fill(host: LabHost): Promise<void> {
  await sh(host, `! dd if=/dev/zero of=${STATE_PATH}/filler bs=1k 2>/dev/null`)
}

/** Kills the matching program, but not the pkill command, which contains the same word. */
const end = (host: LabHost, word: string) =>
  succeeded(host.exec(['pkill', '-f', `[${word.slice(0, 1)}]${word.slice(1)}`]))

describe('port conflicts:', () => {
  it('the daemon exits with 1 and prints the port number if another process listens on the daemon’s TCP port', async () => {
    const host = await newHost()
    host.spawn([process.execPath, '-e', `require('net').createServer().listen(7946)`])
    await until('it listens', async () => (await sh(host, 'ss -ltn')).includes(':7946'))
    const { exitCode, stderr } = await host.up()
    expect(exitCode, stderr).toBe(1)
    expect(stderr).toContain('TCP port 7946 is taken by another program')
    expect(stderr).toMatch(/hint: .*ss -ltnp/)
    expect(await sh(host, 'ls /run')).not.toContain('muster.sock')
    await end(host, 'createServer')
    await until('it is free', async () => !(await sh(host, 'ss -ltn')).includes(':7946'))
    await host.startDaemon()
    await untilReady([host])
  })

  it('the status reports mesh.port-taken for as long as another process uses the mesh’s UDP port', async () => {
    const host = await newHost()
    host.spawn([process.execPath, '-e', `require('dgram').createSocket('udp4').bind(51871)`])
    await until('it is bound', async () => (await sh(host, 'ss -lun')).includes(':51871'))
    await host.startDaemon()
    const problem = await untilProblem(host, 'mesh.port-taken')
    expect(problem.message).toContain('UDP port 51871')
    expect(problem.hint).toContain('ss -ulpn')
    await untilStage(host, 'meshing')
    await end(host, 'createSocket')
    await untilReady([host])
    expect((await host.status())?.problems.map((each) => each.code)).not.toContain('mesh.port-taken')
  })
})

describe('if a program that the daemon needs is not installed,', () => {
  const TOOLS = ['nsenter', 'sh', 'ip', 'wg', 'wireguard-go', 'flock']
  const DIRECTORIES = ['/usr/local/sbin', '/usr/local/bin', '/usr/sbin', '/usr/bin', '/sbin', '/bin']

  /** Returns a PATH with all tools but one. Its `ip` hides the kernel's WireGuard. */
  function pathWithout(missing: string): string {
    const directory = join(cluster.lab.directory, `without-${missing}`)
    mkdirSync(directory)
    for (const tool of TOOLS) if (tool !== missing) add(directory, tool)
    return directory
  }

  function add(directory: string, tool: string): void {
    const found = DIRECTORIES.map((each) => join(each, tool)).find((path) => existsSync(path))
    if (found === undefined) throw new Error(`${tool} is not installed`)
    if (tool !== 'ip') {
      symlinkSync(found, join(directory, tool))
      return
    }
    const refuse = `case "$*" in *"type wireguard"*) echo "Error: Unknown device type." >&2; exit 2 ;; esac`
    putFile(join(directory, tool), `#!/bin/sh\n${refuse}\nexec ${found} "$@"\n`, 0o755)
  }

  it.for([
    { tool: 'wg', code: 'mesh.no-wg', hint: 'install wireguard-tools' },
    { tool: 'wireguard-go', code: 'mesh.no-wireguard', hint: 'install wireguard-go' },
  ])(
    'the status reports the missing $tool with an installation hint, and the daemon continues once the program is installed',
    async ({ tool, code, hint }) => {
      const host = await newHost()
      const directory = pathWithout(tool)
      await host.startDaemon({ env: { PATH: directory } })
      const problem = await untilProblem(host, code)
      expect(problem).toMatchObject({ severity: 'error', message: expect.stringContaining(tool) })
      expect(problem.hint).toContain(hint)
      add(directory, tool)
      await untilReady([host])
    },
  )

  it('the status reports the missing etcd binary with an installation hint', async () => {
    const host = await newHost()
    // Hide only /usr/bin/etcd, the one path that muster checks.
    const cover = [
      'mkdir /run/programs && mount --bind /usr/bin /run/programs',
      'mount -t tmpfs tmpfs /usr/bin && /run/programs/cp --recursive --symbolic-link /run/programs/. /usr/bin',
      'rm /usr/bin/etcd',
    ]
    await sh(host, cover.join(' && '))
    await host.startDaemon({ upArguments: cluster.upWith('etcd', { distribution: 'etcd' }) })
    const problem = await untilProblem(host, 'datastore.no-etcd')
    expect(problem).toMatchObject({ severity: 'error', message: expect.stringContaining('/usr/bin/etcd') })
    expect(problem.hint).toContain('apt-get install etcd-server')
    await sh(host, 'ln -s /run/programs/etcd /usr/bin/etcd')
    await untilReady([host])
  })
})

it('a machine reports mesh.range-overlap and does not bootstrap if `vpn.cidr` overlaps the LAN’s subnet', async () => {
  const host = await newHost()
  const upArguments = cluster.upWith('overlap', { vpn: { cidr: '10.77.0.0/16' } })
  await host.startDaemon({ upArguments })
  const problem = await untilProblem(host, 'mesh.range-overlap')
  expect(problem.message).toContain(`10.77.0.0/16 overlaps the local network ${host.address}/16 through eth0`)
  expect(problem.hint).toContain('vpn.cidr')
  const isHeld = ({ cluster: { id }, waitingFor }: StatusDocument) =>
    id === null && waitingFor.some((text) => text.includes('an operator to fix'))
  await host.untilStatus('the node is blocked', isHeld, TIMEOUT_MS)
  expect(logged(host, 'founding.candidate')).toEqual([])
})
