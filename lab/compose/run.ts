/**
 * `npm run test:compose` tests compose.yaml or lab/compose.yaml end to end, by default on a private Docker engine. It
 * needs a Debian-like host, root and micromamba.
 */
import { chownSync, existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { execa } from 'execa'
import { runCommand } from '../../sim/campaign/flags.ts'
import { errorText } from '../../src/core/base/error-text.ts'
import { installK3s } from '../k3s/install.ts'
import type { K3s } from '../machines/distribution.ts'
import { installMissing } from '../machines/packages.ts'
import { makeBaseImages } from './base-images.ts'
import { Checks } from './checks.ts'
import { Clone } from './clone.ts'
import { Project } from './containers.ts'
import { throughEtcd, throughK3s } from './datastore-client.ts'
import { type Engine, startEngine } from './engine.ts'
import { type ComposeOptions, parseOptions, USAGE } from './options.ts'
import { formsAndResumes, formsWithFiveNodes } from './scenarios.ts'
import { installTools } from './tools.ts'
import { runWalkthrough } from './walkthrough.ts'
import { NODE_IN_IMAGE, prepareOffline } from './without-internet.ts'

const ROOT = join(import.meta.dirname, '../..')
/** Must be on disk, because muster refuses a state directory on tmpfs. */
const PARENT = '/var/tmp'
/** The UID of the first regular user on most systems. */
const USER_UID = 1_000

async function main(options: ComposeOptions): Promise<boolean> {
  const checks = new Checks()
  const directory = mkdtempSync(join(PARENT, 'muster-compose-'))
  try {
    if (options.kind === 'page' && options.isOfficial) {
      const clone = new Clone(directory, { env: {}, enter: [] })
      await clone.checkOut()
      // Build explicitly, because `up` would reuse the image from an earlier run.
      await clone.compose('build')
      await runWalkthrough(checks, clone, { isShort: options.isShort, hasPods: true })
    } else {
      await withEngine(directory, async (engine) => {
        if (options.kind === 'lab') return await runLab(checks, engine, directory, options.k3s)
        const clone = new Clone(join(directory, 'clone'), engine)
        await clone.checkOut()
        const hasPods = await prepareOffline(clone.directory, directory, process.env)
        console.log(`with ${hasPods ? 'the real k3s' : 'the fake k3s, without pods'}`)
        await runWalkthrough(checks, clone, { isShort: options.isShort, hasPods })
      })
    }
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
  return checks.end()
}

async function withEngine(directory: string, use: (engine: Engine) => Promise<void>): Promise<void> {
  if (process.getuid?.() !== 0) throw new Error('a Docker engine needs root: run this as root')
  if (!existsSync('/dev/net/tun')) throw new Error('the mesh needs /dev/net/tun, which this machine lacks')
  await installMissing('compose', console.log)
  const tools = await installTools(join(directory, 'client'))
  const started = await startEngine(directory)
  const engine = { ...started, env: { ...tools, ...started.env } }
  try {
    await makeBaseImages(engine)
    await use(engine)
  } finally {
    await engine.stop()
  }
}

async function runLab(checks: Checks, { env }: Engine, directory: string, wanted: K3s | null): Promise<void> {
  if (!(await checks.check('the image builds', () => buildImage(env)))) return
  const scratch = join(directory, 'private')
  mkdirSync(scratch, { mode: 0o700 })
  const k3s = wanted === null ? null : await programOfK3s(wanted, directory)
  const open = async (name: string, nodes: number): Promise<{ project: Project; token: string }> => {
    const tokenFile = join(scratch, `${name}.token`)
    writeFileSync(tokenFile, '', { mode: 0o600 })
    const project = new Project({ env, name, nodes, tokenFile, k3s, scratch })
    const token = await project.newToken()
    writeFileSync(tokenFile, `${token}\n`)
    // A real token file is typically readable only by a non-root user.
    chownSync(tokenFile, USER_UID, USER_UID)
    return { project, token }
  }
  // A real k3s agent needs a kubelet, which these unprivileged containers cannot run. walkthrough.ts covers agents.
  const runsAgents = wanted === null || wanted.binary === null
  const three = await open('three', 3)
  await formsAndResumes(
    checks,
    three.project,
    three.token,
    k3s === null ? throughEtcd : throughK3s,
    runsAgents,
  )
  if (runsAgents) await formsWithFiveNodes(checks, (await open('five', 5)).project)
}

async function programOfK3s({ binary }: K3s, directory: string): Promise<string> {
  if (binary !== null) return binary
  process.stdout.write('k3s itself is not here: a fake takes its place (--k3s-bin PATH takes the real one)\n')
  return installK3s(join(directory, 'k3s'), { version: 'v1.33.10+k3s1', node: NODE_IN_IMAGE })
}

async function buildImage(env: Engine['env']): Promise<string> {
  await execa('docker', ['build', '--tag', 'muster', ROOT], { env, all: true })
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
