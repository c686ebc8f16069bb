import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { utimesSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { dirname, join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { listenOnLoopback } from '../../lab/machines/free-port.ts'
import { readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { type CommandResult, documentOf, run } from './run.ts'

const lab = useDaemon()

async function doctor(settings: readonly string[], ...options: string[]): Promise<CommandResult> {
  const { stdout: token } = await run(['token', 'new', '--expect', '3', '--network', 'shop-12'])
  const file = join(dirname(lab().socket), 'node.yaml')
  // A real daemon may be using the default port on this machine.
  const usual = ['distribution: { kind: none }', 'listen: [127.0.0.93]'].filter(
    (line) => !settings.some((own) => own.startsWith(line.slice(0, line.indexOf(':') + 1))),
  )
  const lines = [`token: ${token.trim()}`, ...usual, ...settings]
  writeFileSync(file, `muster:\n${lines.map((line) => `  ${line}\n`).join('')}`, { mode: 0o600 })
  return await run(['doctor', '--config', file, ...options], { env: { MUSTER_SOCKET: lab().socket } })
}

describe('muster doctor', () => {
  it('lists the checks that it ran if no check fails', async () => {
    const ran = await doctor(['vpn: { mode: none }'])
    expect(ran).toMatchObject({ code: 0, stderr: '' })
    const lines = ran.stdout.trimEnd().split('\n')
    expect(lines[0]).toMatch(/^ok {2}configuration: .*node\.yaml$/)
    expect(lines[1]).toBe('ok  token: network shop-12, 3 machines expected')
    expect(
      lines.flatMap((line) => /^(?:ok|no|\?\?) {2}(?!iptables-legacy)(\w+)/.exec(line)?.[1] ?? []),
    ).toEqual([
      'configuration',
      'token',
      'mounts',
      'programs',
      'settings',
      'ranges',
      'ports',
      'disk',
      'listening',
      'host',
      'iptables',
      'nftables',
      'kernel',
      'clock',
      'watchdog',
      'cluster',
    ])
  })

  it('checks that the TCP port of a peer in `discovery.peers` is reachable', async () => {
    const server = createServer()
    const port = await listenOnLoopback(server)
    const { code, stdout } = await doctor([
      'vpn: { mode: none }',
      `discovery: { peers: ["127.0.0.1:${port}"] }`,
    ])
    server.close()
    expect(code).toBe(0)
    expect(stdout).toContain(`ok  way to 127.0.0.1:${port}: ${port}/tcp answers\n`)
  })

  it('exits with 1 and reports the conflict if the mesh port is already in use', async () => {
    const socket = createSocket('udp4').bind(0)
    await once(socket, 'listening')
    const { port } = socket.address()
    const ran = await doctor([`vpn: { port: ${port} }`], '--json')
    socket.close()
    expect(ran.code).toBe(1)
    expect(documentOf(ran)).toMatchObject({
      ok: false,
      checks: expect.arrayContaining([
        {
          name: 'ports',
          about: '',
          problems: [
            expect.objectContaining({ code: 'mesh.port-taken', message: expect.stringContaining(`${port}`) }),
          ],
        },
      ]),
    })
  })

  it('reports the conflict if the daemon’s TCP port is already in use', async () => {
    const server = createServer()
    const port = await listenOnLoopback(server)
    const { code, stdout } = await doctor(['vpn: { mode: none }', `listen: ["127.0.0.1:${port}"]`])
    server.close()
    expect(code).toBe(1)
    expect(stdout).toContain(`no  listening: 127.0.0.1:${port}\n`)
    expect(stdout).toContain(`TCP port ${port} is taken by another program`)
  })

  it('reports a missing or invalid k3s binary', async () => {
    const nowhere = join(dirname(lab().socket), 'k3s')
    const settings = (bin: string) => ['vpn: { mode: none }', `distribution: { bin: ${bin} }`]
    const { code, stdout } = await doctor(settings(nowhere), '--json')
    expect(code).toBe(1)
    expect(stdout).toContain(`k3s is not installed on this machine: the binary was not found at ${nowhere}`)
    writeFileSync(nowhere, '<!doctype html>', { mode: 0o755 })
    expect((await doctor(settings(nowhere))).stdout).toMatch(/^no {2}k3s\n {4}error: .*\n(.*\n)* {6}hint: /m)
  })

  it('accepts a missing k3s binary if `distribution.version` names a version to download', async () => {
    const distribution = 'distribution: { version: v1.83.1+k3s1 }'
    const state = `state: ${join(lab().directory, 'state')}`
    const { stdout } = await doctor(['vpn: { mode: none }', distribution, state])
    expect(stdout).toMatch(/^ok {2}k3s: v1\.83\.1\+k3s1 is not installed: .* or else downloads it$/m)
  })

  it('shows every configuration error with a hint', async () => {
    const { code, stdout } = await doctor(['servers: 2', 'admision: open'])
    expect(code).toBe(1)
    expect(stdout).toMatch(/^no {2}configuration\n/)
    expect(stdout.match(/^ {4}error: /gm)).toHaveLength(2)
    expect(stdout.match(/^ {6}hint: /gm)).toHaveLength(2)
  })

  it('prints the problems that a running daemon reports, and does not report the daemon’s own ports as in use', async () => {
    await lab().start()
    const problem = {
      code: 'clock.skew',
      severity: 'error' as const,
      since: '2026-01-02T03:04:05Z',
      message: 'the clock is an hour ahead',
      hint: 'set it',
    }
    const firewall = {
      ...problem,
      code: 'firewall.udp',
      severity: 'warning' as const,
      message: 'packets from this machine to 51871/udp do not reach rack-2, rack-4: a firewall drops them',
      hint: 'allow them on rack-2, rack-4',
      machines: ['rack-2', 'rack-4'],
    }
    lab().daemon.current = { ...readyStatus(), problems: [problem, firewall] }
    const { code, stdout } = await doctor([])
    expect(code).toBe(1)
    expect(stdout).toMatch(/^no {2}cluster: formed$/m)
    expect(stdout).toMatch(
      /^ok {2}way to rack-2: direct, by UDP in both directions\n {4}warning: .*\n {6}hint: allow/m,
    )
    expect(stdout).toMatch(
      /^ok {2}way to rack-3: direct, by UDP in both directions\nok {2}way to rack-4: through/m,
    )
    expect(stdout).toContain('error: the clock is an hour ahead\n      hint: set it')
    expect(stdout).not.toContain('ports')
  })

  it('marks its connectivity check for a machine with "??" instead of "ok" if that machine is unreachable', async () => {
    await lab().start()
    const status = readyStatus()
    lab().daemon.current = { ...status, nodes: status.nodes.map((node) => ({ ...node, alive: false })) }
    expect((await doctor([])).stdout).toContain('??  way to rack-2: unreachable')
  })

  it('suggests a restart if the configuration changed after the daemon started', async () => {
    await lab().start()
    utimesSync(lab().socket, new Date(), new Date(Date.now() - 60_000))
    const { code, stdout } = await doctor(['vpn: { mode: none }'])
    expect(code).toBe(0)
    expect(stdout).toMatch(/node\.yaml changed after the daemon started/)
    expect(stdout).toContain('systemctl restart muster')
  })
})
