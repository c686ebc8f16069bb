/** Writes the cluster's secrets into the logs, and checks that `muster logs` and `muster support` redact them all. */
import { appendFileSync, cpSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { gunzipSync } from 'node:zlib'
import { unpackTar } from 'modern-tar'
import { base58btc } from 'multiformats/bases/base58'
import { afterAll, beforeAll, expect, it } from 'vitest'
import type { LabHost } from '../../lab/machines/host.ts'
import { isReady } from '../../lab/machines/view.ts'
import { makeOperatorKey } from '../../src/cli/operator/operator-key.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { deriveKeys, parseToken } from '../../src/core/base/token.ts'
import { loadOrCreateIdentity } from '../../src/host/state/identity/identity.ts'
import { openStateStore } from '../../src/host/state/store.ts'
import { type Cluster, startAll, untilSeen, untilView } from '../e2e/cluster.ts'
import { createK3sCluster } from './clusters.ts'
import { TIMEOUT_MS } from './machines.ts'
import { describeNeeds } from './tested-program.ts'

describeNeeds(['node'], 'with a k3s server and an agent,', () => {
  const scratch = mkdtempSync(join(tmpdir(), 'muster-support-'))
  const password = 'correct-horse-battery-staple'
  let cluster: Cluster
  let server: LabHost
  let agent: LabHost
  /** Maps a description of each secret to its value. */
  const secrets = new Map<string, string>()

  const forbid = (what: string, bytes: Uint8Array): void => {
    const buffer = Buffer.from(bytes)
    for (const form of ['hex', 'base64', 'base64url'] as const)
      secrets.set(`${what}, ${form}`, buffer.toString(form).replace(/=+$/, ''))
    secrets.set(`${what}, base58`, base58btc.baseEncode(buffer))
  }
  const forbidKey = (what: string, pem: string): void => {
    const [, body = ''] = /PRIVATE KEY-----\n([\s\S]*?)-----END/.exec(pem) ?? []
    for (const [n, line] of body.split('\n').entries())
      if (line.length > 20) secrets.set(`${what}, line ${n}`, line)
    secrets.set(`${what}, in a kubeconfig`, Buffer.from(pem).toString('base64').replace(/=+$/, ''))
  }

  beforeAll(async () => {
    const key = join(scratch, 'operator.pem')
    cluster = await createK3sCluster({
      name: 'support',
      hosts: 2,
      more: {
        operators: [makeOperatorKey(key).operator],
        os: { registries: [{ host: 'registry.example:5000', username: 'robot', password_file: 'password' }] },
      },
    })
    const { lab, token } = cluster
    lab.share('password', password)
    await startAll(lab.hosts)
    const view = await untilView(lab.hosts, 'both ready', (seen) => isReady(seen, 2), TIMEOUT_MS)
    const byRole = (role: string): LabHost => {
      const host = lab.hosts.find(({ index }) => view.get(index)?.self.role === role)
      if (host === undefined) throw new Error(`there is no ${role}`)
      return host
    }
    server = byRole('server')
    agent = byRole('agent')

    secrets.set('the token', token)
    secrets.set('the password of a registry', password)
    forbid('the secret of the token', parseToken(token).secret.reveal())
    forbid('the key of the swarm', deriveKeys(parseToken(token)).psk.reveal())
    forbidKey('the operator’s key', readFileSync(key, 'utf8'))
    for (const host of lab.hosts) {
      const copy = join(scratch, host.name)
      for (const file of ['state', 'identity'])
        cpSync(join(host.access.stateDirectory, file), join(copy, file))
      const store = await openStateStore(copy, { version: MAX_FORMAT_LEVEL, parse: (value) => value })
      const identity = await loadOrCreateIdentity(store)
      await store.close()
      forbid(`the identity of ${host.name}`, identity.privateKeyProtobuf.reveal())
      forbid(`the WireGuard key of ${host.name}`, identity.wireguard.privateKey.reveal())
      const tokens = readdirSync(join(host.access.stateDirectory, 'k3s')).filter((name) =>
        name.endsWith('-token'),
      )
      for (const name of tokens) {
        const text = readFileSync(join(host.access.stateDirectory, 'k3s', name), 'utf8').trim()
        secrets.set(`${name} of ${host.name}`, text.split(':').at(-1) ?? '')
      }
    }
    const { stdout: found } = await server.exec(['find', '/var/lib/rancher/k3s/server', '-name', '*.key'])
    const keys = found.split('\n').filter((path) => path !== '')
    expect(keys.length).toBeGreaterThan(3)
    for (const path of keys) forbidKey(path, (await server.exec(['cat', path])).stdout)
    const { stdout: kubeconfig } = await server.muster(['kubeconfig'])
    secrets.set('the credentials of a kubeconfig', /client-key-data: (\S+?)=*$/m.exec(kubeconfig)?.[1] ?? '')

    // A machine can redact its own secrets and the cluster's by value. It recognises an operator key only by the PEM
    // format, so the test logs the whole key.
    for (const host of lab.hosts) {
      const others = lab.hosts.filter((other) => other !== host).map(({ name }) => ` of ${name}`)
      const isKnown = (what: string): boolean =>
        !what.startsWith('the operator’s') &&
        !others.some((other) => what.includes(other)) &&
        (host === server || !what.startsWith('/var/lib'))
      const known = [...secrets].filter(([what]) => isKnown(what)).map(([, secret]) => secret)
      expect(known.length).toBeGreaterThan(15)
      const lines = known.map((secret) => `level=info msg="it is ${secret}, they say"`)
      const text = [...lines, readFileSync(key, 'utf8').trimEnd(), 'the last line', ''].join('\n')
      appendFileSync(join(host.access.stateDirectory, 'k3s/k3s.log'), text)
    }
  })
  afterAll(async () => {
    rmSync(scratch, { recursive: true })
    await cluster?.lab.destroy()
  })

  const expectNoSecretsIn = (text: string): void => {
    for (const [what, secret] of secrets) {
      expect(secret.length, what).toBeGreaterThan(15)
      expect(text.includes(secret), what).toBe(false)
    }
  }

  it('the agent reads the server’s k3s and muster logs, with secrets redacted', async () => {
    const result = await agent.muster(['logs', server.name, '--all', '--lines', '10000'])
    expect(result.exitCode, result.stderr).toBe(0)
    expect(result.stdout).toContain('daemon.started')
    expect(result.stdout).toMatch(/ k3s +the last line$/m)
    expect(result.stdout).toContain('it is [secret], they say')
    expectNoSecretsIn(result.stdout)
  })

  it('`muster logs --k3s --follow` on the agent prints new lines of the server’s k3s log', async () => {
    const file = '/run/lab/disk/followed'
    // The real k3s may have logged more than the default number of lines since the test wrote its last line.
    const command = `exec /run/lab/shared/muster logs ${server.name} --k3s --lines 10000 --follow >${file}`
    const follower = agent.spawn(['sh', '-c', command])
    const seen = async (): Promise<string> => (await agent.exec(['cat', file])).stdout
    await untilSeen([server, agent], 'the last line', async () => (await seen()).includes('the last line'))
    appendFileSync(join(server.access.stateDirectory, 'k3s/k3s.log'), 'something new\n')
    await untilSeen([server, agent], 'a new line', async () => (await seen()).includes('something new'))
    follower.kill()
  })

  it('the support archive contains the diagnostics of both machines, and no secrets', async () => {
    const result = await agent.muster(['support', '/run/lab/disk/archive.tar.gz'])
    expect([result.exitCode, result.stdout]).toEqual([
      0,
      'wrote /run/lab/disk/archive.tar.gz with the diagnostics of 2 machines',
    ])
    const archive = readFileSync(join(agent.access.stateDirectory, '../archive.tar.gz'))
    const entries = await unpackTar(gunzipSync(archive))
    const files = new Map(
      entries.map(({ header, data }) => [
        header.name.split('/').slice(1).join('/'),
        Buffer.from(data ?? []).toString(),
      ]),
    )
    for (const { name } of [server, agent])
      for (const file of [
        'versions.json',
        'status.json',
        'history.json',
        'paths.json',
        'checks.json',
        'config.yaml',
        'plan.yaml',
      ])
        expect(files.get(`${name}/${file}`)?.length, `${name}/${file}`).toBeGreaterThan(2)
    expect(files.get(`${server.name}/program.log`)).toContain('the last line')
    expect(files.get(`${server.name}/muster.log`)).toContain('daemon.started')
    expectNoSecretsIn([...files.values()].join('\n'))
  })
})
