/**
 * `npm run test:compose`: lab/compose.yaml as a user runs it, on a Docker engine of its own. Needs only a
 * Debian-like machine and root. Keeps base images in the user's cache directory.
 */
import { chownSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import { execa } from 'execa'
import { runCommand } from '../../sim/flags.ts'
import { errorText } from '../../src/core/base/error-text.ts'
import { installK3s } from '../k3s/install.ts'
import type { K3s } from '../machines/distribution.ts'
import { installMissing } from '../machines/packages.ts'
import { makeBaseImages } from './base-images.ts'
import { Checks } from './checks.ts'
import { findCompose, Project } from './containers.ts'
import { startEngine } from './engine.ts'
import { type ComposeOptions, parseOptions, USAGE } from './options.ts'
import { formsAndResumes, formsOfFive } from './scenarios.ts'
import { throughEtcd, throughK3s } from './through.ts'

const ROOT = join(import.meta.dirname, '../..')
/** Not in memory: muster refuses a state directory there. */
const PARENT = '/var/tmp'
/** Most systems' first user. */
const SOMEONE = 1_000

async function main(options: ComposeOptions): Promise<boolean> {
  if (process.getuid?.() !== 0) throw new Error('a Docker engine needs root: run this as root')
  if (!existsSync('/dev/net/tun')) throw new Error('the mesh needs /dev/net/tun, which this machine lacks')
  await installMissing('compose', (line) => process.stdout.write(`${line}\n`))
  const composeCommand = await findCompose()
  const directory = mkdtempSync(join(PARENT, 'muster-compose-'))
  const checks = new Checks()
  // Each engine deletes the directory, even if this process was killed.
  const builder = await startEngine({ directory, network: 'host' })
  let isBuilt = false
  try {
    isBuilt = await checks.check('the image builds', () => buildImage(builder.address, directory))
  } finally {
    await builder.stop({ keep: isBuilt })
  }
  if (!isBuilt) return checks.end()
  const { address, stop } = await startEngine({ directory, network: 'own' })
  try {
    const scratch = join(directory, 'private')
    mkdirSync(scratch, { mode: 0o700 })
    const k3s = options.k3s === null ? null : await programOfK3s(options.k3s, directory)
    const open = async (name: string, nodes: number): Promise<{ project: Project; token: string }> => {
      const tokenFile = join(scratch, `${name}.token`)
      writeFileSync(tokenFile, '', { mode: 0o600 })
      const project = new Project({ address, name, nodes, tokenFile, k3s, composeCommand, scratch })
      const token = await project.newToken()
      writeFileSync(tokenFile, `${token}\n`)
      // A private file of a user who is not root, as users leave it.
      chownSync(tokenFile, SOMEONE, SOMEONE)
      return { project, token }
    }
    const three = await open('three', 3)
    await formsAndResumes(checks, three.project, three.token, k3s === null ? throughEtcd : throughK3s)
    await formsOfFive(checks, (await open('five', 5)).project)
  } finally {
    await stop()
  }
  return checks.end()
}

const NODE_IN_IMAGE = '/usr/local/bin/node'

async function programOfK3s({ binary }: K3s, directory: string): Promise<string> {
  if (binary !== null) return binary
  process.stdout.write(
    'k3s itself is not here: a double takes its place (--k3s-bin PATH takes the real one)\n',
  )
  return installK3s(join(directory, 'k3s'), { version: 'v1.33.10+k3s1', node: NODE_IN_IMAGE })
}

/** On base images made here. */
async function buildImage(address: string, directory: string): Promise<string> {
  const cache = join(process.env.XDG_CACHE_HOME ?? join(homedir(), '.cache'), 'muster')
  const scratch = mkdtempSync(join(directory, 'images-'))
  try {
    await makeBaseImages(address, cache, scratch)
  } finally {
    rmSync(scratch, { recursive: true })
  }
  const env = { DOCKER_HOST: address }
  await execa('docker', ['build', '--network=host', '--tag', 'muster', ROOT], { env, all: true })
  const { stdout } = await execa('docker', ['image', 'inspect', '--format', '{{.Size}}', 'muster'], { env })
  return `${Math.round(Number(stdout) / 1e6)} MB`
}

process.exitCode = await runCommand(USAGE, async (args) => {
  const options = parseOptions(args)
  try {
    return (await main(options)) ? 0 : 1
  } catch (error) {
    console.log(`FAILED  ${errorText(error)}`)
    return 1
  }
})
