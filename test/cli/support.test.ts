import { generateKeyPairSync, randomBytes } from 'node:crypto'
import { readFileSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { unpackTar } from 'modern-tar'
import { expect, it, onTestFinished, vi } from 'vitest'
import { putFile } from '../directories.ts'
import { useDaemon } from './daemon.ts'
import { run } from './run.ts'

const lab = useDaemon()

async function filesIn(path: string): Promise<Map<string, string>> {
  const entries = await unpackTar(gunzipSync(readFileSync(path)))
  return new Map(
    entries.map(({ header, data }) => [
      header.name.replace(/^[^/]+\//, ''),
      Buffer.from(data ?? []).toString(),
    ]),
  )
}

it('`muster support` archives the files of all reachable machines, and lists the unreachable machines', async () => {
  await lab().start()
  const [one, two] = lab().daemon.current.nodes
  lab().daemon.answers.set(one?.id ?? '', async function* () {
    yield { file: 'muster.log', text: 'half a ' }
    yield { file: 'muster.log', text: 'line\n' }
    yield { file: 'status.json', text: '{}' }
  })
  lab().daemon.answers.set(two?.id ?? '', async function* () {
    yield { file: 'muster.log', text: 'two\n' }
  })
  const file = join(lab().directory, 'archive.tar.gz')
  const { code, stdout, stderr } = await run(['support', file, '--socket', lab().socket])
  expect([code, stdout]).toEqual([0, `wrote ${file} with the diagnostics of 2 machines, 2 missing\n`])
  expect(stderr).toMatch(/^not in the archive: .* does not answer\n/)
  const files = await filesIn(file)
  expect([...files.keys()]).toEqual([
    'missing.json',
    'rack-1/muster.log',
    'rack-1/status.json',
    'rack-2/muster.log',
  ])
  expect(files.get('rack-1/muster.log')).toBe('half a line\n')
  expect(JSON.parse(files.get('missing.json') ?? '')).toMatchObject([{ name: 'rack-3' }, { name: 'rack-4' }])
  expect(statSync(file).mode & 0o777).toBe(0o600)
  const again = await run(['support', file, '--socket', lab().socket])
  expect([again.code, again.stderr]).toEqual([1, expect.stringContaining('it already exists')])
})

it('`muster support` leaves a machine out of the support archive if the machine sends a file named ../../etc/passwd', async () => {
  await lab().start()
  const [one] = lab().daemon.current.nodes
  lab().daemon.answers.set(one?.id ?? '', async function* () {
    yield { file: '../../etc/passwd', text: 'x' }
  })
  const file = join(lab().directory, 'archive.tar.gz')
  expect((await run(['support', file, '--socket', lab().socket])).stdout).toContain('0 machines, 4 missing')
})

/** Replaces journalctl with a program that prints this log as that of k3s, newest line first. */
function fakeK3sJournal(directory: string, log: string): void {
  const entries = log
    .split('\n')
    .map((line, at) => JSON.stringify({ MESSAGE: line, __REALTIME_TIMESTAMP: `${at}`, __CURSOR: `${at}` }))
  const file = putFile(join(directory, 'entries'), entries.toReversed().join('\n'))
  putFile(join(directory, 'journalctl'), `#!/bin/sh\ncase "$*" in *k3s*) cat '${file}' ;; esac\n`, 0o755)
  vi.stubEnv('PATH', `${directory}:${process.env.PATH}`)
  onTestFinished(() => void vi.unstubAllEnvs())
}

it('`muster support` without a daemon archives the local files with all secrets redacted', async () => {
  const at = (...path: string[]): string => join(lab().directory, ...path)
  const write = (path: string, text: string): string => putFile(at(path), text, 0o600)
  const hex = (): string => randomBytes(16).toString('hex')
  const pem = (): string =>
    generateKeyPairSync('ec', { namedCurve: 'P-256' })
      .privateKey.export({ type: 'pkcs8', format: 'pem' })
      .toString()
  const token = (await run(['token', 'new', '--expect', '3', '--network', 'shop-12'])).stdout.trim()
  const [database, registry, webhook, server, agent, node] = [hex(), hex(), hex(), hex(), hex(), hex()]
  const [authority, admin, operator] = [pem(), pem(), pem()]
  write('registry', registry)
  write('webhook', webhook)
  write('state/k3s/server-token', `K10${'ab'.repeat(32)}::server:${server}\n`)
  write('data/server/agent-token', agent)
  write('data/server/cred/passwd', `${node},node,node,k3s:agent\n`)
  write('data/server/tls/server-ca.key', authority)
  write('data/server/tls/client-admin.key', admin)
  write(
    'muster.yaml',
    `muster:
  token: ${token}
  state: ${at('state')}
  vpn: {mode: none}
  distribution: {kind: k3s, data_dir: ${at('data')}, external_db: "postgres://k3s:${database}@db.example/k3s"}
  os: {registries: [{host: "reg.example:5000", username: robot, password_file: registry}]}
  events: {webhook: "https://alerts.example/services/${webhook}", key_file: webhook}
`,
  )
  const secrets = [token, database, registry, webhook, server, agent, node]
  const keys = [authority, admin, operator]
  const logLines = [
    ...secrets.flatMap((secret) => [
      `refused ${secret}.`,
      `as ${Buffer.from(secret).toString('base64')} too`,
    ]),
    ...keys,
    ...keys.map((key) => JSON.stringify({ level: 'info', msg: key })),
    ...[authority, admin].map((key) => `client-key-data: ${Buffer.from(key).toString('base64')}`),
    'the last line',
  ]
  write('state/k3s/k3s.log', `${logLines.join('\n')}\n`)
  // If this computer runs systemd, muster reads the journal instead of that file.
  fakeK3sJournal(at('journal'), logLines.join('\n'))
  const file = at('archive.tar.gz')
  const env = { MUSTER_SOCKET: at('nobody.sock') }
  const ran = await run(['support', file, '--config', at('muster.yaml')], { env })
  expect([ran.code, ran.stdout]).toEqual([0, `wrote ${file} with the diagnostics of 1 machine\n`])
  const files = await filesIn(file)
  expect([...files.keys()]).toEqual(
    expect.arrayContaining([
      'this-machine/config.yaml',
      'this-machine/checks.json',
      'this-machine/program.log',
    ]),
  )
  expect(files.get('this-machine/program.log')).toContain('the last line')
  const all = [...files.values()].join('\n')
  expect(all).toContain('network: shop-12'.slice(9))
  const lines = keys.flatMap((key) =>
    key.split('\n').filter((line) => line.length > 20 && !line.startsWith('--')),
  )
  for (const secret of [...secrets, ...lines]) {
    expect(all).not.toContain(secret)
    expect(all).not.toContain(Buffer.from(secret).toString('base64').replace(/=+$/, ''))
  }
})

it('`muster support` fails if it is interrupted before it has written the archive', async () => {
  await lab().start()
  const file = join(lab().directory, 'archive.tar.gz')
  const { code, stderr } = await run(['support', file, '--socket', lab().socket], {
    leaving: AbortSignal.abort(),
  })
  expect([code, stderr]).toEqual([1, expect.stringContaining('interrupted')])
})
