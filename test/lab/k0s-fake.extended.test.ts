import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { beforeAll, describe, expect, it } from 'vitest'
import { installK0s } from '../../lab/k0s/install.ts'
import { bootstrapToken, joinToken } from '../../src/host/distribution/k0s/tokens.ts'
import { putFile, useSharedDirectory } from '../directories.ts'

const root = useSharedDirectory()
const k0s = join(root, 'k0s')
const pathFlags = ['--data-dir', join(root, 'data'), '--status-socket', join(root, 'status.sock')]

beforeAll(async () => {
  await installK0s(k0s, { version: 'v1.36.1+k0s.0' })
})

const run = (...args: string[]) =>
  execa(k0s, [...args], { reject: false, env: { PATH: process.env.PATH ?? '' }, extendEnv: false })

describe('the fake k0s', () => {
  it('prints only its version, like the real k0s', async () => {
    expect((await run('version')).stdout).toBe('v1.36.1+k0s.0')
  })

  it.each(['controller', 'worker'])('rejects an unknown flag for the %s command', async (command) => {
    const { exitCode, stderr } = await run(command, '--no-such-flag')
    expect(exitCode).toBe(1)
    expect(stderr).toContain('Error: unknown flag: --no-such-flag')
  })

  it.each([
    ['controller', 'agent', 'wrong token type kubelet-bootstrap, expected type: controller-bootstrap'],
    ['worker', 'server', 'wrong token type controller-bootstrap, expected type: kubelet-bootstrap'],
  ] as const)(
    'refuses to start as a %s if its join token is for a different role',
    async (command, role, message) => {
      const file = join(root, `token-of-${role}`)
      const token = bootstrapToken(role, new Uint8Array(32).fill(7), 1)
      writeFileSync(file, joinToken(role, '127.0.0.1', 'an authority', token))
      const { exitCode, stderr } = await run(command, ...pathFlags, '--token-file', file)
      expect(exitCode).toBe(1)
      expect(stderr).toContain(`Error: ${message}`)
    },
  )

  it('fails to start if the token file is empty or missing', async () => {
    const file = putFile(join(root, 'empty'), '')
    expect((await run('controller', ...pathFlags, '--token-file', file)).stderr).toContain('is empty')
    expect((await run('controller', ...pathFlags, '--token-file', join(root, 'none'))).stderr).toContain(
      'not found',
    )
  })

  it('refuses to create tokens, backups or a kubeconfig while it is not running', async () => {
    expect((await run('token', 'create', ...pathFlags, '--role', 'worker')).stderr).toContain(
      'k0s not running',
    )
    expect((await run('status', ...pathFlags)).stderr).toContain('k0s not running')
    expect((await run('backup', ...pathFlags, '--save-path', root)).stderr).toContain('k0s not running')
    expect((await run('kubeconfig', 'admin', ...pathFlags)).stderr).toContain(
      'not found, check if the control plane',
    )
  })
})
