/**
 * Runs first in every npm script. It ensures that node_modules matches package-lock.json, and that `node` is the pinned
 * Node. It must run in a fresh checkout with Node 18 and npm 9.2, so it is plain JavaScript without dependencies. All
 * its output goes to standard error, because a script's standard output may be a JSON document.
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

const reason = whyIncomplete()
if (reason !== null) install(reason)
linkPinnedNode()

/** Returns null if all packages are installed, according to npm's lock file in node_modules. */
function whyIncomplete() {
  const wanted = readJson('package-lock.json')?.packages
  const installed = readJson('node_modules/.package-lock.json')?.packages
  if (installed === undefined) return 'node_modules is missing'
  for (const [path, { version, integrity, optional }] of Object.entries(wanted ?? {})) {
    if (path === '') continue
    const found = installed[path]
    // Binaries for other platforms are never installed.
    if (found === undefined && optional) continue
    if (found?.version !== version || found?.integrity !== integrity) {
      return `${path} is not what package-lock.json says`
    }
  }
  return existsSync(PINNED_NODE) ? null : `${PINNED_NODE} is missing`
}

function readJson(file) {
  const path = join(ROOT, file)
  return existsSync(path) ? JSON.parse(readFileSync(path, 'utf8')) : null
}

function install(why) {
  say(`${why}: installing the dependencies and Node ${NODE_VERSION} into node_modules`)
  // The runner may be pnpm, but only npm can install from package-lock.json.
  const runner = process.env.npm_execpath ?? ''
  const [command, ...first] = basename(runner).startsWith('npm') ? [process.execPath, runner] : ['npm']
  const { status, error } = spawnSync(command, [...first, 'ci', ...INSTALL_OPTIONS], {
    cwd: ROOT,
    stdio: ['ignore', process.stderr.fd, process.stderr.fd],
  })
  if (error?.code === 'ENOENT') fail('this project needs npm: install npm, and use it to run the command')
  if (error !== undefined || status !== 0) fail(`"npm ci" failed: ${error?.message ?? `code ${status}`}`)
  // npm ignores a failed download of an optional package.
  if (!existsSync(PINNED_NODE))
    fail(`npm could not download ${NODE_PACKAGE}: check the network, and try again`)
}

/**
 * The Node packages of both architectures declare the command `node`. Older versions of npm delete its link when they
 * discard the package of the other architecture.
 */
function linkPinnedNode() {
  const link = join(ROOT, 'node_modules/.bin/node')
  if (spawnSync(PINNED_NODE, ['--version']).status !== 0) {
    // The link would hide the system's Node from the next npm script.
    rmSync(link, { force: true })
    fail(`Node ${NODE_VERSION} does not run here. It needs glibc 2.28 or later, not musl: ${USE_DOCKER}`)
  }
  if (existsSync(link)) return
  mkdirSync(dirname(link), { recursive: true })
  rmSync(link, { force: true })
  symlinkSync(relative(dirname(link), PINNED_NODE), link)
}

function fail(message) {
  say(message)
  process.exit(1)
}

function say(line) {
  process.stderr.write(`muster: ${line}\n`)
}
