import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { utimesSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:net'
import { dirname, join } from 'node:path'
import { describe, expect, it } from 'vitest'
import { readyStatus } from '../host/api/fixtures.ts'
import { useDaemon } from './daemon.ts'
import { type CommandResult, documentOf, run } from './run.ts'

const lab = useDaemon()

async function doctor(settings: readonly string[], ...options: string[]): Promise<CommandResult> {
  const { stdout: token } = await run(['token', 'new', '--expect', '3', '--network', 'shop-12'])
  const file = join(dirname(lab().socket), 'node.yaml')
  // This machine may have a daemon at the usual port.
  const usual = ['distribution: { kind: none }', 'listen: [127.0.0.93]'].filter(
    (line) => !settings.some((own) => own.startsWith(line.slice(0, line.indexOf(':') + 1))),
  )
  const lines = [`token: ${token.trim()}`, ...usual, ...settings]
  writeFileSync(file, `muster:\n${lines.map((line) => `  ${line}\n`).join('')}`, { mode: 0o600 })
  return await run(['doctor', '--config', file, ...options], { env: { MUSTER_SOCKET: lab().socket } })
}

describe('muster doctor', () => {
  it('names what it looked at where nothing is in the way', async () => {
    const ran = await doctor(['vpn: { mode: none }'])
    expect(ran).toMatchObject({ code: 0, stderr: '' })
    const lines = ran.stdout.trimEnd().split('\n')
    expect(lines[0]).toMatch(/^ok {2}configuration: .*node\.yaml$/)
    expect(lines[1]).toBe('ok  token: network shop-12, 3 machines expected')
    expect(lines.flatMap((line) => /^(?:ok|no) {2}(\w+)/.exec(line)?.[1] ?? [])).toEqual([
      'configuration',
      'token',
      'programs',
      'ranges',
      'ports',
      'disk',
      'listening',
      'kernel',
      'clock',
      'watchdog',
    ])
  })

  it('tries the machines that the configuration names', async () => {
    const server = createServer().listen(0, '127.0.0.1')
    await once(server, 'listening')
    const address = server.address()
    const port = typeof address === 'object' ? address?.port : 0
    const { code, stdout } = await doctor([
      'vpn: { mode: none }',
      `discovery: { peers: ["127.0.0.1:${port}"] }`,
    ])
    server.close()
    expect(code).toBe(0)
    expect(stdout).toContain(`ok  way to 127.0.0.1:${port}: ${port}/tcp answers\n`)
  })

  it('says before the start that a port is taken, and ends with 1', async () => {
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

  it('says so of the port on which the daemon is to listen', async () => {
    const server = createServer().listen(0, '127.0.0.1')
    await once(server, 'listening')
    const address = server.address()
    const port = typeof address === 'object' ? address?.port : 0
    const { code, stdout } = await doctor(['vpn: { mode: none }', `listen: ["127.0.0.1:${port}"]`])
    server.close()
    expect(code).toBe(1)
    expect(stdout).toContain(`no  listening: 127.0.0.1:${port}\n`)
    expect(stdout).toContain(`TCP port ${port} is taken by another program`)
  })

  it('says before the start that k3s is missing, or is another program', async () => {
    const nowhere = join(dirname(lab().socket), 'k3s')
    const settings = (bin: string) => ['vpn: { mode: none }', `distribution: { bin: ${bin} }`]
    const { code, stdout } = await doctor(settings(nowhere), '--json')
    expect(code).toBe(1)
    expect(stdout).toContain(`k3s is not installed on this machine: the binary was not found at ${nowhere}`)
    writeFileSync(nowhere, '<!doctype html>', { mode: 0o755 })
    expect((await doctor(settings(nowhere))).stdout).toMatch(/^no {2}k3s\n {4}error: .*\n(.*\n)* {6}hint: /m)
  })

  it('finds no fault with a k3s that muster is going to download', async () => {
    const distribution = 'distribution: { version: v1.83.1+k3s1 }'
    const state = `state: ${join(lab().directory, 'state')}`
    const { stdout } = await doctor(['vpn: { mode: none }', distribution, state])
    expect(stdout).toMatch(/^ok {2}k3s: v1\.83\.1\+k3s1 is not installed: .* or else downloads it$/m)
  })

  it('shows every fault of a configuration with its cure', async () => {
    const { code, stdout } = await doctor(['servers: 2', 'admision: open'])
    expect(code).toBe(1)
    expect(stdout).toMatch(/^no {2}configuration\n/)
    expect(stdout.match(/^ {4}error: /gm)).toHaveLength(2)
    expect(stdout.match(/^ {6}hint: /gm)).toHaveLength(2)
  })

  it('shows what the daemon knows, and not the ports that it holds itself', async () => {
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

  it('says that the daemon has not read what was written after its start', async () => {
    await lab().start()
    utimesSync(lab().socket, new Date(), new Date(Date.now() - 60_000))
    const { code, stdout } = await doctor(['vpn: { mode: none }'])
    expect(code).toBe(0)
    expect(stdout).toMatch(/node\.yaml changed after the daemon started/)
    expect(stdout).toContain('systemctl restart muster')
  })
})
