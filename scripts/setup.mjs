/**
 * Runs first in every npm script. It ensures that node_modules matches package-lock.json, and that `node` is the pinned
 * Node. It must run in a fresh checkout, so it is plain JavaScript without dependencies. All its output goes to
 * standard error, because a script's standard output may be a JSON document.
 *
 * The scripts continue with `exec env node`: `env` bypasses the path that the shell has cached for `node`, and `exec`
 * lets signals reach the program.
 */
import { spawnSync } from 'node:child_process'
import { existsSync, mkdirSync, readFileSync, rmSync, symlinkSync } from 'node:fs'
import { basename, dirname, join, relative } from 'node:path'
import { fileURLToPath } from 'node:url'

const ROOT = fileURLToPath(new URL('..', import.meta.url))
const NODE_PACKAGE = `node-linux-${process.arch}`
const PINNED_NODE = join(ROOT, 'node_modules', NODE_PACKAGE, 'bin/node')
const LINK = join(ROOT, 'node_modules/.bin/node')
const NODE_VERSION = readJson('package.json').optionalDependencies[NODE_PACKAGE]
const USE_DOCKER = 'use "docker compose up --wait" instead (docs/compose.md)'

/** These options override the user's configuration, NODE_ENV, and the options of the npm command that runs this file. */
const INSTALL_OPTIONS = [
  '--include=dev',
  '--include=optional',
  '--global=false',
  '--dry-run=false',
  // No dependency needs its installation script, and `prepare` would run this file again.
  '--ignore-scripts',
  '--no-json',
  '--loglevel=error',
]

if (process.platform !== 'linux') {
  const system = { darwin: 'macOS', win32: 'Windows' }[process.platform] ?? process.platform
  fail(`this command needs Linux, and this is ${system}: ${USE_DOCKER}`)
}
if (NODE_VERSION === undefined)
  fail(`this Node is built for ${process.arch}: use a 64-bit system and Node, for x64 or arm64`)

// Yarn puts its own Node first on the PATH, so the scripts would not get the pinned one.
if (process.env.npm_config_user_agent?.startsWith('yarn/'))
  fail(`use npm instead of Yarn: npm run ${process.env.npm_lifecycle_event}`)

// npm skips optional packages that do not support the Node that runs it, such as Vitest's native modules.
// The second installation, which runs npm on the pinned Node, adds them.
if (!existsSync(PINNED_NODE)) installIfIncomplete(process.execPath)
if (existsSync(PINNED_NODE)) {
  requireWorkingNode()
  installIfIncomplete(PINNED_NODE)
}
// npm ignores a failed download of an optional package.
const missing = whyIncomplete()
if (missing !== null) fail(`${missing}, because npm could not download it: check the network, and try again`)
linkPinnedNode()

/** Returns null if all packages are installed, according to npm's lock file in node_modules. */
function whyIncomplete() {
  const wanted = readJson('package-lock.json')?.packages
  const installed = readJson('node_modules/.package-lock.json')?.packages
  if (installed === undefined) return 'node_modules is missing'
  for (const [path, entry] of Object.entries(wanted ?? {})) {
    const found = installed[path]
    if (path === '' || (found === undefined && !isNeeded(path, entry))) continue
    if (found?.version !== entry.version || found?.integrity !== entry.integrity) {
      return `${path} is not what package-lock.json says`
    }
  }
  return existsSync(PINNED_NODE) ? null : `${PINNED_NODE} is missing`
}

/** Of the optional packages, only the binaries for this platform are needed. */
function isNeeded(path, { optional, os = [], cpu = [] }) {
  if (!optional) return true
  return os.includes('linux') && cpu.includes(process.arch) && !path.endsWith('-musl')
}

function readJson(file) {
  const path = join(ROOT, file)
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : null
}

/** @param node the Node that runs npm */
function installIfIncomplete(node) {
  const why = whyIncomplete()
  if (why === null) return
  say(`${why}: installing the dependencies and Node ${NODE_VERSION} into node_modules`)
  // The runner may be pnpm, but only npm can install from package-lock.json.
  const runner = process.env.npm_execpath ?? ''
  const [command, ...first] = basename(runner).startsWith('npm') ? [node, runner] : ['npm']
  const { status, error } = spawnSync(command, [...first, 'ci', ...INSTALL_OPTIONS], {
    cwd: ROOT,
    env: { ...process.env, PATH: `${dirname(PINNED_NODE)}:${process.env.PATH}` },
    stdio: ['ignore', process.stderr.fd, process.stderr.fd],
  })
  if (error?.code === 'ENOENT') fail('this project needs npm: install npm, and use it to run the command')
  if (error !== undefined || status !== 0) fail(`"npm ci" failed: ${error?.message ?? `code ${status}`}`)
}

function requireWorkingNode() {
  if (spawnSync(PINNED_NODE, ['--version']).status === 0) return
  // The link would hide the system's Node from the next npm script.
  rmSync(LINK, { force: true })
  fail(
    `Node ${NODE_VERSION} does not run here. It needs libatomic and glibc 2.28 or later, not musl: ${USE_DOCKER}`,
  )
}

/**
 * The Node packages of both architectures declare the command `node`. Older versions of npm delete its link when they
 * discard the package of the other architecture.
 */
function linkPinnedNode() {
  if (existsSync(LINK)) return
  mkdirSync(dirname(LINK), { recursive: true })
  rmSync(LINK, { force: true })
  symlinkSync(relative(dirname(LINK), PINNED_NODE), LINK)
}

function fail(message) {
  say(message)
  process.exit(1)
}

function say(line) {
  process.stderr.write(`muster: ${line}\n`)
}
