import { spawnSync } from 'node:child_process'
import { chmodSync, cpSync, existsSync, readFileSync, realpathSync, writeFileSync } from 'node:fs'
import { dirname, join } from 'node:path'
import { beforeEach, describe, expect, it } from 'vitest'
import packageJson from '../../package.json' with { type: 'json' }
import { parseSource } from '../architecture/source.ts'
import { putFile, useEmptyDirectory } from '../directories.ts'

const SETUP = join(import.meta.dirname, '../../scripts/setup.mjs')
const NODE_PACKAGE = `node-linux-${process.arch}`
const PINNED_NODE = `node_modules/${NODE_PACKAGE}/bin/node`
const WORKING_NODE = `#!/bin/sh\nIS_PINNED=yes exec "${process.execPath}" "$@"`

const LOCKED = {
  '': { name: 'planted' },
  'node_modules/needed': { version: '1.0.0', integrity: 'sha512-a' },
  'node_modules/for-another-platform': { version: '1.0.0', integrity: 'sha512-b', optional: true },
}
const { 'node_modules/for-another-platform': _, ...INSTALLED } = LOCKED

/** A fake npm that records its calls, prints to stdout, and runs the code in the file `will`. */
const NPM = `
  const { appendFileSync, readFileSync } = require('node:fs')
  appendFileSync('calls', process.argv.slice(2).join(' ') + '\\n')
  console.log('npm chats')
  eval(readFileSync('will', 'utf8'))
`
const INSTALLS = `
  const { cpSync, mkdirSync, writeFileSync } = require('node:fs')
  mkdirSync('${dirname(PINNED_NODE)}', { recursive: true })
  cpSync('package-lock.json', 'node_modules/.package-lock.json')
  writeFileSync('${PINNED_NODE}', ${JSON.stringify(WORKING_NODE)}, { mode: 0o755 })
`

describe('scripts/setup.mjs', () => {
  const root = useEmptyDirectory()
  const write = (path: string, text: string): string => putFile(join(root, path), text)
  const writePackages = (path: string, packages: object): string => write(path, JSON.stringify({ packages }))
  const writeNode = (text: string) => chmodSync(write(PINNED_NODE, text), 0o755)
  const setUp = (...flags: string[]) =>
    spawnSync(process.execPath, [...flags, join(root, 'scripts/setup.mjs')], {
      encoding: 'utf8',
      env: { npm_execpath: join(root, 'npm.cjs') },
    })
  const calls = (): string =>
    existsSync(join(root, 'calls')) ? readFileSync(join(root, 'calls'), 'utf8') : ''

  beforeEach(() => {
    cpSync(SETUP, join(root, 'scripts/setup.mjs'), { recursive: true })
    write('package.json', JSON.stringify({ optionalDependencies: { [NODE_PACKAGE]: '26.0.0' } }))
    write('npm.cjs', NPM)
    write('will', INSTALLS)
    writePackages('package-lock.json', LOCKED)
  })

  it('installs dependencies in a fresh checkout, and logs only to stderr', () => {
    const { status, stdout, stderr } = setUp()
    expect(status).toBe(0)
    expect(stdout).toBe('')
    expect(stderr).toContain('node_modules is missing: installing')
    expect(stderr).toContain('Node 26.0.0')
    expect(stderr).toContain('npm chats')
    expect(calls()).toMatch(/^ci /)
    expect(setUp()).toMatchObject({ status: 0, stdout: '', stderr: '' })
    expect(calls().split('\n')).toHaveLength(2)
  })

  it.for([
    [
      'has a package version that differs from the lock file',
      { ...INSTALLED, 'node_modules/needed': { version: '0.9.0', integrity: 'sha512-a' } },
    ],
    [
      'has a package whose checksum differs from the lock file',
      { ...INSTALLED, 'node_modules/needed': { version: '1.0.0', integrity: 'sha512-x' } },
    ],
    ['lacks a package that the lock file lists', { '': {} }],
  ] as const)('reinstalls the dependencies if node_modules %s', ([, packages]) => {
    writePackages('node_modules/.package-lock.json', packages)
    writeNode(WORKING_NODE)
    expect(setUp().stderr).toContain('node_modules/needed is not what package-lock.json says')
    expect(calls()).toMatch(/^ci /)
  })

  it('ignores missing packages for other platforms', () => {
    writePackages('node_modules/.package-lock.json', INSTALLED)
    writeNode(WORKING_NODE)
    expect(setUp()).toMatchObject({ status: 0, stderr: '' })
    expect(calls()).toBe('')
  })

  it('reinstalls the dependencies if the pinned Node.js binary is missing', () => {
    writePackages('node_modules/.package-lock.json', INSTALLED)
    expect(setUp().stderr).toContain('bin/node is missing: installing')
    expect(calls()).toMatch(/^ci /)
  })

  it('installs again on the pinned Node.js if npm has skipped a native module, as it does on an older Node.js', () => {
    const native = { version: '1.0.0', optional: true, os: ['linux'], cpu: [process.arch] }
    writePackages('package-lock.json', { ...LOCKED, 'node_modules/native': native })
    writePackages('partial.json', INSTALLED)
    write(
      'will',
      `${INSTALLS}; if (!process.env.IS_PINNED) cpSync('partial.json', 'node_modules/.package-lock.json')`,
    )
    expect(setUp()).toMatchObject({ status: 0, stderr: expect.stringContaining('node_modules/native') })
    expect(setUp()).toMatchObject({ status: 0, stderr: '' })
  })

  it('restores the link to the pinned Node.js that npm 9 and 10 delete, without reinstalling', () => {
    writePackages('node_modules/.package-lock.json', INSTALLED)
    writeNode(WORKING_NODE)
    expect(setUp()).toMatchObject({ status: 0, stderr: '' })
    expect(realpathSync(join(root, 'node_modules/.bin/node'))).toBe(realpathSync(join(root, PINNED_NODE)))
  })

  it('names glibc and Docker in one line if the pinned Node.js lacks its loader, as on musl', () => {
    writePackages('node_modules/.package-lock.json', INSTALLED)
    writeNode('#!/no/such/loader')
    expect(setUp()).toMatchObject({
      status: 1,
      stderr: expect.stringMatching(/^.*glibc.*docker compose.*\n$/),
    })
  })

  it('downloads nothing on a 32-bit system, and names the supported architectures', () => {
    write('system.cjs', `Object.defineProperty(process, 'arch', { value: 'arm' })`)
    expect(setUp('--require', join(root, 'system.cjs')).stderr).toContain('x64 or arm64')
    expect(calls()).toBe('')
  })

  it('fails if npm fails or omits the pinned Node.js', () => {
    write('will', 'process.exit(7)')
    expect(setUp()).toMatchObject({ status: 1, stderr: expect.stringContaining('"npm ci" failed: code 7') })
    write('will', '')
    expect(setUp()).toMatchObject({ status: 1, stderr: expect.stringContaining('could not download') })
  })

  it('exits with 1 and suggests `npm run test` if it is started through `yarn test`', () => {
    const env = { npm_config_user_agent: 'yarn/1.22.22', npm_lifecycle_event: 'test' }
    const result = spawnSync(process.execPath, [join(root, 'scripts/setup.mjs')], { encoding: 'utf8', env })
    expect(result).toMatchObject({ status: 1, stderr: expect.stringContaining('npm run test') })
    expect(calls()).toBe('')
  })

  it('installs dependencies with npm even if pnpm runs the script, and fails with a hint if npm is missing', () => {
    const env = { npm_execpath: join(root, 'pnpm.cjs'), PATH: root }
    const run = () =>
      spawnSync(process.execPath, [join(root, 'scripts/setup.mjs')], { encoding: 'utf8', env })
    expect(run()).toMatchObject({ status: 1, stderr: expect.stringContaining('needs npm') })
    writeFileSync(join(root, 'npm'), `#!/bin/sh\nexec "${process.execPath}" npm.cjs "$@"`, { mode: 0o755 })
    expect(run().status).toBe(0)
    expect(calls()).toMatch(/^ci /)
  })

  it.for([
    ['darwin', 'macOS'],
    ['win32', 'Windows'],
  ])('downloads nothing on %s, and suggests Docker', ([platform, name]) => {
    write('system.cjs', `Object.defineProperty(process, 'platform', { value: '${platform}' })`)
    const { status, stdout, stderr } = setUp('--require', join(root, 'system.cjs'))
    expect({ status, stdout, calls: calls() }).toEqual({ status: 1, stdout: '', calls: '' })
    expect(stderr).toContain(`needs Linux, and this is ${name}`)
    expect(stderr).toContain('docker compose up --wait')
  })

  it('imports only Node.js built-in modules', () => {
    const { module } = parseSource('setup.mjs', readFileSync(SETUP, 'utf8'))
    const imported = module.staticImports.map(({ moduleRequest }) => moduleRequest.value)
    expect(imported.length).toBeGreaterThan(2)
    expect(imported.filter((name) => !name.startsWith('node:'))).toEqual([])
  })

  it('runs first in every npm script that a user starts', () => {
    const { prepare: _prepare, ...scripts } = packageJson.scripts
    for (const [name, script] of Object.entries(scripts)) {
      const [first, ...rest] = script.split(' && ')
      expect(first, name).toBe('node scripts/setup.mjs')
      expect(rest.length, name).toBeGreaterThan(0)
      expect(
        rest.filter((command) => command.startsWith('node ')),
        name,
      ).toEqual([])
    }
  })
})
