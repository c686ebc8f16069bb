import { createHash } from 'node:crypto'
import { mkdirSync, mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer } from 'node:https'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import { afterAll, beforeAll, describe, expect, it } from 'vitest'
import { makeAuthorities, saveAuthorities } from '../../lab/k3s/authorities.ts'
import { installK3s } from '../../lab/k3s/install.ts'
import { createAuthority, sign } from '../../lab/kubernetes/pki.ts'
import { listenOnLoopback } from '../../lab/machines/free-port.ts'
import { k3sExitReason } from '../../src/host/distribution/k3s/exit-reason.ts'
import { putFile } from '../directories.ts'

const root = mkdtempSync(join(tmpdir(), 'muster-k3s-fake-'))
const k3s = join(root, 'k3s')
const env = { PATH: process.env.PATH ?? '' }

beforeAll(async () => {
  await installK3s(k3s, { version: 'v1.33.10+k3s1' })
})
afterAll(() => rmSync(root, { recursive: true }))

const run = (...args: string[]) => execa(k3s, args, { reject: false, env, extendEnv: false })

describe('the fake k3s', () => {
  it('prints its version like the real k3s, and has a different checksum for each version', async () => {
    const before = createHash('sha256').update(readFileSync(k3s)).digest('hex')
    expect((await run('--version')).stdout).toMatch(
      /^k3s version v1\.33\.10\+k3s1 \([0-9a-f]{8}\)\ngo version go/,
    )
    const next = await installK3s(join(root, 'next'), { version: 'v1.34.1+k3s1' })
    expect((await execa(next, ['--version'], { env })).stdout).toContain('v1.34.1+k3s1')
    expect(createHash('sha256').update(readFileSync(next)).digest('hex')).not.toBe(before)
  })

  it.each(['server', 'agent'])('rejects an unknown flag for the %s command', async (command) => {
    const { exitCode, stderr } = await run(command, '--config', join(root, 'none.yaml'), '--no-such-flag')
    expect(exitCode).toBe(1)
    expect(stderr).toContain('level=fatal msg="flag provided but not defined: -no-such-flag"')
  })

  it('treats an unknown key in config.yaml as a warning on a server, and as a fatal error on an agent', async () => {
    const config = putFile(join(root, 'config.yaml'), 'no-such-key: 1\n')
    putFile(join(`${config}.d`, '50.yaml'), 'cluster-cidr: [nonsense]\n')
    const server = await run('server', '--config', config)
    expect(server.stderr).toContain('Unknown flag --no-such-key found in config.yaml, skipping')
    // This error shows that the server continued with the drop-in file.
    expect(server.stderr).toContain('level=fatal msg="invalid cluster-cidr nonsense')
    const agent = await run('agent', '--config', config)
    expect(agent.stderr).toContain('level=fatal msg="flag provided but not defined: -no-such-key"')
  })

  it('exits with 1 for the unsupported `kubectl apply`, and prints "no such file" for a missing kubeconfig', async () => {
    expect((await run('kubectl', 'apply')).exitCode).toBe(1)
    const { stderr } = await run('kubectl', '--kubeconfig', join(root, 'none'), 'get', '--raw', '/readyz')
    expect(stderr).toBe(`error: stat ${join(root, 'none')}: no such file or directory`)
  })

  it.each([
    ['v1.21.3+k3s1', '401 Unauthorized'],
    ['v1.35.1+k3s1', ': not authorized'],
  ])(
    'prints the error of the real k3s %s for a rejected join token, and muster recognises that error',
    async (version, message) => {
      const { exitCode, stderr } = await tryJoin(version, {})
      expect(exitCode).toBe(1)
      expect(stderr).toContain(message)
      expect(k3sExitReason(stderr).cause).toBe('token-refused')
    },
  )

  it.each([
    ['v1.32.9+k3s1', 1],
    ['v1.35.1+k3s1', 0],
  ])(
    'exits like the real k3s %s, with code %i, if the node name is already taken, and muster recognises the error',
    async (version, code) => {
      const critical = {
        ClusterDomain: 'cluster.local',
        ClusterIPRange: '10.42.0.0/16',
        EgressSelectorMode: 'agent',
        EncryptProvider: 'aescbc',
        FlannelBackend: 'vxlan',
        ServiceIPRange: '10.43.0.0/16',
      }
      const members = [{ name: 'ada-0123abcd', peerURLs: ['https://10.77.9.9:2380'] }]
      const { exitCode, stderr } = await tryJoin(version, {
        '/v1-k3s/config': critical,
        '/v1-k3s/server-bootstrap': await makeAuthorities(root),
        '/db/info': { members },
      })
      expect(k3sExitReason(stderr).cause).toBe('duplicate-name')
      expect(exitCode).toBe(code)
    },
  )
})

it('the fake k3s v1.35.1 exits if its etcd data contains no CA certificates, and muster classifies the exit as an unfinished initialisation', async () => {
  const directory = join(root, 'half')
  saveAuthorities(join(directory, 'server'), await makeAuthorities(root))
  mkdirSync(join(directory, 'server/db/etcd/member/wal'), { recursive: true })
  const flags = [`--data-dir=${directory}`, `--config=${join(root, 'none')}`, '--token=secret']
  const program = await installK3s(join(directory, 'k3s'), { version: 'v1.35.1+k3s1' })
  const { exitCode, stderr } = await execa(program, ['server', ...flags], {
    reject: false,
    env,
    extendEnv: false,
  })
  expect(exitCode).toBe(1)
  expect(k3sExitReason(stderr).cause).toBe('never-began')
})

/** Joins a server that gives these responses, and rejects the token for all other requests. */
async function tryJoin(version: string, answers: Readonly<Record<string, object>>) {
  const authority = await createAuthority('k3s-server-ca')
  const { crt, key } = await sign(authority, { commonName: 'k3s', hosts: ['127.0.0.1'], uses: ['server'] })
  const refusal = { kind: 'Status', message: 'not authorized', code: 401 }
  const server = createServer({ cert: crt, key }, ({ url = '' }, response) => {
    if (url === '/cacerts') return response.end(authority.crt)
    const answer = answers[url]
    return response.writeHead(answer === undefined ? 401 : 200).end(JSON.stringify(answer ?? refusal))
  })
  const port = await listenOnLoopback(server)
  const directory = join(root, `${version}-${Object.keys(answers).length}`)
  try {
    return await execa(
      await installK3s(join(directory, 'k3s'), { version }),
      [
        'server',
        `--server=https://127.0.0.1:${port}`,
        '--token=secret',
        `--config=${join(directory, 'none')}`,
        `--data-dir=${directory}`,
        `--write-kubeconfig=${join(directory, 'kubeconfig')}`,
        '--node-name=ada',
        '--node-ip=127.0.0.1',
        '--bind-address=127.0.0.1',
        '--https-listen-port=0',
      ],
      { reject: false, env, extendEnv: false },
    )
  } finally {
    server.close()
  }
}
