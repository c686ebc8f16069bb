/**
 * Searches all output of three real daemons and their child programs for the token and the keys, in every common
 * encoding.
 */
import {
  cpSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  statSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { base58btc } from 'multiformats/bases/base58'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { getText } from '../../lab/machines/api.ts'
import { configuration, newToken } from '../../lab/machines/configuration.ts'
import type { LabHost } from '../../lab/machines/host.ts'
import { createLab, type Lab } from '../../lab/machines/lab.ts'
import { findProgram } from '../../lab/machines/program.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { deriveKeys, parseToken } from '../../src/core/base/token.ts'
import { loadOrCreateIdentity } from '../../src/host/state/identity/identity.ts'
import { openStateStore } from '../../src/host/state/store.ts'

/** The directory for secrets that must not survive a reboot. */
const RUN_DIRECTORY = '/run/muster.run'

let lab: Lab
/** The strings that must not appear anywhere, keyed by description. */
const forbidden = new Map<string, string>()

beforeAll(async () => {
  const program = await findProgram()
  const token = await newToken(program, 3)
  const config = configuration({ token, distribution: 'etcd', more: { settle: '2s' } })
  lab = await createLab({ name: 'secrets', hosts: 3, config, program })
  for (const host of lab.hosts) await host.startDaemon()
  for (const host of lab.hosts) {
    await host.untilStatus('it is ready', ({ self }) => self.stage === 'ready', 300_000)
    await host.untilStatus('three voters', ({ distribution }) => distribution.members.length === 3, 300_000)
  }
  forbidden.set('the token', token)
  const parsed = parseToken(token)
  forbid('the secret of the token', parsed.secret.reveal())
  forbid('the key of the network', deriveKeys(parsed).psk.reveal())
  for (const host of lab.hosts) await forbidKeysOf(host)
})
afterAll(() => lab?.destroy())

function forbid(what: string, secret: Uint8Array): void {
  const bytes = Buffer.from(secret)
  for (const form of ['hex', 'base64', 'base64url'] as const) {
    forbidden.set(`${what}, ${form}`, bytes.toString(form).replace(/=+$/, ''))
  }
  forbidden.set(`${what}, base58`, base58btc.baseEncode(bytes))
  forbidden.set(`${what}, numbers`, bytes.join(','))
}

/** Reads the keys from a copy, because the daemon locks its state directory. */
async function forbidKeysOf(host: LabHost): Promise<void> {
  const copy = mkdtempSync(join(tmpdir(), 'muster-secrets-'))
  try {
    for (const file of ['state', 'identity']) cpSync(join(host.access.stateDirectory, file), join(copy, file))
    const store = await openStateStore(copy, { version: MAX_FORMAT_LEVEL, parse: (value) => value })
    const identity = await loadOrCreateIdentity(store)
    await store.close()
    forbid(`the identity of ${host.name}`, identity.privateKeyProtobuf.reveal())
    forbid(`the identity's seed of ${host.name}`, identity.privateKeyProtobuf.reveal().slice(4, 36))
    forbid(`the sealing key of ${host.name}`, identity.sealKey.privateKey.reveal())
    forbid(`the WireGuard key of ${host.name}`, identity.wireguard.privateKey.reveal())
  } finally {
    rmSync(copy, { recursive: true })
  }
  for (const name of ['server.pem', 'peer.pem', 'client.pem']) {
    const { stdout } = await host.exec(['cat', `${RUN_DIRECTORY}/etcd/${name}`])
    const [, key = ''] = stdout.split('-----BEGIN PRIVATE KEY-----')
    const [line = ''] = key.split('\n').filter((text) => text.length > 40)
    forbidden.set(`${name} of ${host.name}`, line)
  }
}

/** Lists the machine's processes by their PIDs on the test host. */
function processesOf(host: LabHost): string[] {
  const table = readlinkSync(`/proc/${host.daemonPid}/ns/pid`)
  return readdirSync('/proc').filter((entry) => {
    try {
      return /^\d+$/.test(entry) && readlinkSync(`/proc/${entry}/ns/pid`) === table
    } catch {
      return false
    }
  })
}

function expectNothingIn(where: string, text: string): void {
  expect(text.length, where).toBeGreaterThan(0)
  for (const [what, secret] of forbidden) {
    expect(secret.length, what).toBeGreaterThan(20)
    expect(text.includes(secret), `${what} is in ${where}`).toBe(false)
  }
}

describe('in a running cluster,', () => {
  it('the list of secrets that the leak tests search for includes the configured network token', () => {
    const config = readFileSync(join(lab.directory, 'shared/muster.yaml'), 'utf8')
    expect(config).toContain(forbidden.get('the token'))
    expect(forbidden.size).toBe(1 + 2 * 5 + 3 * (4 * 5 + 3))
  })

  it('no secret appears in the arguments or environment of any process', () => {
    for (const host of lab.hosts) {
      const shown = processesOf(host).map((pid) =>
        ['cmdline', 'environ'].map((file) => readFileSync(`/proc/${pid}/${file}`, 'utf8')).join('\n'),
      )
      const text = shown.join('\n')
      const mesh = existsSync('/sys/module/wireguard') ? [] : ['wireguard-go']
      for (const program of ['muster', '--data-dir=', ...mesh]) expect(text).toContain(program)
      expectNothingIn(`the processes of ${host.name}`, text)
    }
  })

  it('no secret appears in any log', () => {
    for (const host of lab.hosts) {
      expectNothingIn(`the log of ${host.name}`, host.log())
      const etcd = readFileSync(join(host.access.stateDirectory, 'etcd/etcd.log'), 'utf8')
      expectNothingIn(`etcd's log of ${host.name}`, etcd)
    }
  })

  it.each(['/v1/status', '/v1/history', '/v1/traffic', '/metrics'])(
    'no secret appears in the daemon’s response to GET %s',
    async (path) => {
      for (const host of lab.hosts) {
        expectNothingIn(`${path} of ${host.name}`, await getText(host.access.socket(), path))
      }
    },
  )

  it('no secret appears in the output of CLI commands', async () => {
    const [host] = lab.hosts
    if (host === undefined) throw new Error('the lab has three hosts')
    const config = '/run/lab/shared/muster.yaml'
    for (const command of [
      ['status'],
      ['status', '--json'],
      ['history'],
      ['config', 'print', '--config', config],
    ]) {
      const { stdout, stderr } = await host.muster(command)
      expectNothingIn(`muster ${command.join(' ')}`, stdout + stderr)
    }
  })

  it('secrets are stored only in files that no user but root can read', async () => {
    for (const host of lab.hosts) {
      expect(statSync(host.access.stateDirectory).mode & 0o777).toBe(0o700)
      for (const directory of [RUN_DIRECTORY, '/run/lab/disk/state']) {
        const { stdout } = await host.exec(['find', directory, '-type', 'f', '-perm', '/077'])
        const open = stdout.split('\n').filter((path) => path !== '')
        const { stdout: shown } = await host.exec(['cat', '/dev/null', ...open])
        for (const [what, secret] of forbidden) {
          expect(shown.includes(secret), `${what} is in one of ${open.join(', ')}`).toBe(false)
        }
      }
      const { stdout: keys } = await host.exec(['stat', '-c', '%a', '-L', `${RUN_DIRECTORY}/etcd`])
      expect(keys).toBe('700')
    }
  })
})
