/** Installs muster from a git URL. This is separate from the package tests, because npm downloads the build tools. */
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { execa } from 'execa'
import { afterAll, expect, it } from 'vitest'

const ROOT = join(import.meta.dirname, '../..')
/** A PATH without the project's Node.js. */
const PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
/** A script that runs one machine with its own LAN and /etc/hosts. */
const MACHINE = `
set -e
mount -t tmpfs none /run
cp /etc/hosts hosts; mount --bind hosts /etc/hosts
ip link set lo up; ip link add lan0 type veth peer name lan1; ip addr add 192.0.2.1/24 dev lan0
ip link set lan0 up; ip link set lan1 up; ip route add default dev lan0
token=$(npx muster token new --expect 1 --network shop)
echo "muster: {token: $token, settle: 1s, allow_ephemeral: true, distribution: {kind: none}}" >muster.yaml
chmod 600 muster.yaml
npx muster up --config muster.yaml --state "$PWD/state" 2>log &
npx muster status --wait ready --timeout 4m || { cat log; exit 1; }
`

const directory = mkdtempSync(join(tmpdir(), 'muster-git-'))
afterAll(() => rmSync(directory, { recursive: true, force: true }))

it('npx muster up forms a cluster after an installation from a git URL', async () => {
  const repository = join(directory, 'muster.git')
  await execa('git', ['clone', '--quiet', '--bare', ROOT, repository])
  const project = join(directory, 'project')
  mkdirSync(project)
  writeFileSync(join(project, 'package.json'), '{"private": true}')
  const { HOME, NODE_EXTRA_CA_CERTS } = process.env
  const options = { cwd: project, env: { PATH, HOME, NODE_EXTRA_CA_CERTS }, extendEnv: false }
  // npm 12 refuses git URLs without the flag, and needs a newer Node.js than the system may have.
  const install = ['install', '--allow-git=root', '--prefer-offline', `git+file://${repository}`]
  const env = { ...options.env, PATH: `${dirname(process.execPath)}:${PATH}` }
  await execa('npx', ['--yes', 'npm@12', ...install], { ...options, env })
  const machine = ['--mount', '--net', '--pid', '--fork', '--kill-child', 'sh', '-c', MACHINE]
  const { exitCode, all } = await execa('unshare', machine, { ...options, reject: false, all: true })
  expect(exitCode, all).toBe(0)
  expect(all).toContain('formed, 1 of 1')
})
