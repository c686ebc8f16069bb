import { existsSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import { K3S } from '../../../../src/host/distribution/k3s/binary.ts'
import type { NodeRole } from '../../../../src/host/distribution/kubernetes/binary/binary-info.ts'
import {
  type InitSystem,
  managedService,
  type ServiceStatus,
} from '../../../../src/host/distribution/service/managed-service.ts'
import type { Launch, Service } from '../../../../src/host/distribution/service/service.ts'
import {
  openrcScript,
  permitPath,
  startPath,
  systemdSlice,
  systemdUnit,
} from '../../../../src/host/distribution/service/unit.ts'
import { useEmptyDirectory } from '../../../directories.ts'

const IDLE: ServiceStatus = { pid: null, isActive: false, restarts: 0 }
const RUNNING: ServiceStatus = { pid: 42, isActive: true, restarts: 0 }
const LAUNCH: Launch = {
  role: 'server',
  binary: '/bin/sh',
  args: ['server', '--config', '/etc/rancher/k3s/config.yaml'],
  oneTimeArgs: ['--cluster-init'],
  environment: { HTTP_PROXY: 'http://proxy' },
}

const root = useEmptyDirectory()
let run: string
let service: Service
let calls: string[]
const statuses = new Map<NodeRole, ServiceStatus>()

beforeEach(() => {
  run = join(root, 'run')
  mkdirSync(run)
  calls = []
  statuses.clear()
  const record = (command: string) => async (role: NodeRole) => {
    calls.push(`${command} ${role}`)
    if (command === 'start') statuses.set(role, RUNNING)
    if (command === 'stop') statuses.set(role, IDLE)
  }
  const manager: InitSystem = {
    binaryInfo: K3S,
    unitPath,
    environmentPath: (role) => `${unitPath(role)}.env`,
    unitMode: 0o644,
    unitText: ({ role, binary, args }) =>
      systemdUnit({
        binaryInfo: K3S,
        role,
        binary,
        args,
        environmentFile: `${unitPath(role)}.env`,
        run,
        log: join(root, 'log'),
      }),
    dropIns: ({ role }) => [{ path: `${unitPath(role)}.d/last.conf`, text: 'ExecStart=\n' }],
    reload: async () => void calls.push('reload'),
    status: async (role) => statuses.get(role) ?? IDLE,
    start: record('start'),
    stop: record('stop'),
    enable: record('enable'),
    disable: record('disable'),
    output: async () => 'something',
    endedRun: async () => ({ exitStatus: 'code 1', output: 'something' }),
    maintain: async () => void calls.push('rotate'),
  }
  service = managedService(manager, run, {
    onExit: () => undefined,
    log: () => undefined,
    exitProblem: (_reason, how, failures) => ({
      code: 'k3s.keeps-failing',
      severity: 'error',
      message: `${how} ${failures}`,
      hint: 'none',
    }),
  })
})

const unitPath = (role: NodeRole): string => join(root, `${role}.service`)

describe('the k3s system service', () => {
  it('gets --cluster-init from a temporary file that applies to a single start, so the flag never appears in the unit file', async () => {
    await service.start(LAUNCH)
    expect(service.isRunning).toBe(true)
    expect(existsSync(permitPath(run))).toBe(true)
    expect(readFileSync(startPath(run), 'utf8')).toContain('MUSTER_K3S_START="--cluster-init"')
    expect(readFileSync(unitPath('server'), 'utf8')).not.toContain('cluster-init')
    expect(readFileSync(`${unitPath('server')}.d/last.conf`, 'utf8')).toMatch(/^ExecStart=\n#/)
    await service.enable(LAUNCH)
    expect(existsSync(startPath(run))).toBe(false)
    await service.end('the test ends')
    expect(existsSync(permitPath(run))).toBe(false)
    expect(calls.slice(-3)).toEqual(['stop server', 'disable server', 'reload'])
    expect(service.isRunning).toBe(false)
    // The environment file contains secrets.
    expect([unitPath('server'), `${unitPath('server')}.env`].filter(existsSync)).toEqual([])
  })

  it('has its agent unit stopped and disabled when the machine changes from agent to server', async () => {
    await service.start({ ...LAUNCH, role: 'agent', args: ['agent'] })
    expect(await service.adopt()).toBe(true)
    await service.start(LAUNCH)
    expect(calls).toContain('stop agent')
    expect(calls).toContain('disable agent')
  })

  it('keeps running while muster rewrites and reloads its outdated unit file', async () => {
    await service.start(LAUNCH)
    const current = readFileSync(unitPath('server'), 'utf8')
    writeFileSync(unitPath('server'), current.replace(/^MemoryMin.*/m, ''))
    calls = []
    await service.adopt()
    await service.enable(LAUNCH)
    expect(readFileSync(unitPath('server'), 'utf8')).toBe(current)
    expect(calls).toEqual(['reload', 'enable server'])
  })

  it('does not count as running if the unit is still waiting for muster’s permission to start k3s after a reboot', async () => {
    await service.start(LAUNCH)
    rmSync(permitPath(run))
    statuses.set('server', { ...RUNNING, pid: null })
    expect(await service.adopt()).toBe(false)
    await service.start(LAUNCH)
    expect(existsSync(permitPath(run))).toBe(true)
    expect(await service.adopt()).toBe(true)
  })

  it('is stopped without counting a failure if its unit has withdrawn the permit', async () => {
    await service.start(LAUNCH)
    rmSync(permitPath(run))
    statuses.set('server', { pid: null, isActive: true, restarts: 1 })
    expect(await service.checkExit(0)).toBe(true)
    expect([calls.at(-1), service.isRunning, service.failure]).toEqual(['stop server', false, null])
  })

  it('has its log file rotated even while k3s is unhealthy', async () => {
    await service.start(LAUNCH)
    expect(calls).not.toContain('rotate')
    await service.checkExit(0)
    expect(calls).toContain('rotate')
  })

  it('is neither taken over nor stopped if muster did not install it', async () => {
    writeFileSync(unitPath('server'), '[Unit]\nDescription=Lightweight Kubernetes\n')
    statuses.set('server', RUNNING)
    statuses.set('agent', RUNNING)
    expect(await service.adopt()).toBe(false)
    await service.end('it should not run here')
    const start = () => service.start({ ...LAUNCH, role: 'agent', args: ['agent'] })
    await expect(start()).rejects.toMatchObject({
      problem: { hint: expect.stringContaining('`systemctl disable --now k3s`') },
    })
    statuses.set('server', IDLE)
    await start()
    expect(calls.filter((each) => each.endsWith('server'))).toEqual([])
  })

  it('is reported as having crashed if the service manager’s restart count has increased', async () => {
    await service.start(LAUNCH)
    expect(await service.checkExit(0)).toBe(false)
    statuses.set('server', { ...RUNNING, restarts: 2 })
    expect(await service.checkExit(0)).toBe(true)
    expect(service.failure?.message).toBe('code 1 2')
    service.forgetFailures()
    expect(service.failure).toBeNull()
  })
})

describe('the k3s service definition', () => {
  const settings = {
    binaryInfo: K3S,
    role: 'server' as const,
    binary: '/opt/my k3s',
    args: ['server', '--kubelet-arg=a=%n$HOME', "it's"],
    environmentFile: '/etc/e',
    run: '/run/muster.run/k3s',
    log: '/var/log/k3s',
  }

  it('makes systemd wait to start k3s until muster creates the marker file "may-run"', () => {
    const text = systemdUnit(settings)
    expect(text).toContain(
      'ExecStart="/opt/my k3s" server "--kubelet-arg=a=%%n$$HOME" "it\'s" $MUSTER_K3S_START',
    )
    expect(text).toContain('until [ -e /run/muster.run/k3s/may-run ]')
    expect(text).toContain('Conflicts=k3s-agent.service')
  })

  it('gives system.slice the MemoryMin of k3s plus that of muster, up to two thirds of the RAM, and no other setting', () => {
    expect(systemdUnit(settings)).toContain('MemoryMin=1280M')
    const musterUnit = readFileSync(join(import.meta.dirname, '../../../../config/muster.service'), 'utf8')
    expect(musterUnit).toContain('MemoryMin=384M')
    expect(systemdSlice(settings, 8 * 2 ** 30)).toMatch(/\[Slice]\nMemoryMin=1664M\n$/)
    expect(systemdSlice(settings, 2 ** 30)).toContain('MemoryMin=682M')
  })

  it('makes OpenRC wait to start k3s until muster creates the marker file "may-run"', () => {
    const text = openrcScript(settings)
    expect(text.startsWith('#!/sbin/openrc-run\n')).toBe(true)
    // OpenRC's helpers need their own PATH, which k3s' environment must not replace.
    expect(text).toContain('set +o allexport\nexport PATH="$openrc_path:$PATH"\n')
    expect(text).toContain('until [ -e /run/muster.run/k3s/may-run ]')
  })
})
