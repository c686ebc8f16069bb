import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { join } from 'node:path'
import * as fc from 'fast-check'
import { describe, expect, it } from 'vitest'
import { HELP_GROUPS } from '../../src/cli/framework/help-groups.ts'
import { MAX_FORMAT_LEVEL } from '../../src/core/base/levels.ts'
import { documentOf, run, Screen, VERSION } from './run.ts'

it('`muster --help` starts with the three commands that form a cluster', async () => {
  expect((await run(['--help'])).stdout).toMatch(
    /^.*\n +muster token new .*\n +muster up .*\n +muster status /,
  )
})

describe('the CLI, when given an unknown command,', () => {
  it.each([
    ['statsu', 'did you mean status?'],
    ['Status', 'did you mean status?'],
    ['reste', 'did you mean reset?'],
    ['install', 'did you mean `muster up`?'],
    ['uninstall', 'did you mean `muster reset`?'],
    ['backup', 'did you mean `muster snapshot` or `muster volume`?'],
    ['alerts', 'did you mean `muster events`?'],
    ['fleet', 'did you mean `muster sites`?'],
    ['approve', 'did you mean `muster node approve`?'],
    ['describe', 'the commands are up, status'],
    [
      'constructor',
      'the commands are up, status, top, doctor, token, config, node, run, lock, rollout, upgrade',
    ],
    ['weather', 'the commands are'],
  ])('exits with 2 for `muster %s`, and suggests valid commands', async (command, words) => {
    for (const argv of [[command], [command, '--image', 'x'], [command, 'list']]) {
      const { code, stdout, stderr } = await run(argv)
      expect([code, stdout]).toEqual([2, ''])
      expect(stderr).toContain(`unknown command ${command}`)
      expect(stderr).toContain(words)
    }
  })

  it.each([
    [['token', 'renew'], 'unknown command token renew', 'new, inspect, pin'],
    [['token', 'pinn'], 'unknown command token pinn', 'did you mean pin?'],
    [['token', 'create'], 'unknown command token create', 'did you mean new?'],
    [['snapshot', 'create'], 'unknown command snapshot create', 'did you mean save?'],
    [['snapshot', 'bucket', 'sett'], 'unknown command snapshot bucket sett', 'did you mean set?'],
    [['node', 'delete'], 'unknown command node delete', 'did you mean remove?'],
    [['config', 'show'], 'unknown command config show', 'did you mean print?'],
    [['node', 'aprove'], 'unknown command node aprove', 'did you mean approve?'],
    [['lock', 'start'], 'unknown command lock start', 'list, break'],
    [['rollout', 'stop'], 'unknown command rollout stop', 'status, pause, resume, abort, rollback'],
    [['sites', 'aply', 'fleet'], 'unknown command sites aply', 'did you mean apply?'],
    [['sites', 'aply', 'fleet', '--dry-run'], 'unknown command sites aply', 'did you mean apply?'],
    [['sites', 'fleet/', '--yes'], 'unknown command sites fleet/', 'the commands are apply, init'],
  ])('exits with 2 and suggests a valid subcommand if the arguments are %j', async (argv, message, hint) => {
    const { code, stderr } = await run(argv)
    expect(code).toBe(2)
    expect(stderr).toContain(message)
    expect(stderr).toContain(hint)
  })

  it('prints a JSON error with --json', async () => {
    const ran = await run(['install', '--json'])
    expect(ran.code).toBe(2)
    expect(documentOf(ran)).toEqual({
      error: { code: 'MUSTER_E_USAGE', message: 'unknown command install', hint: expect.any(String) },
    })
  })
})

describe('the CLI, when given a misplaced or missing option,', () => {
  it.each([
    [['--json', 'status'], '--json must come after the command name', '`muster status --json`'],
    [
      ['node', '--yes', 'remove', 'rack-3'],
      '--yes must come after the command name',
      '`muster node remove --yes`',
    ],
    [
      ['--socket=/run/x', 'node', 'list'],
      '--socket=/run/x must come after the command name',
      '`muster node list --socket <path>`',
    ],
  ])(
    'exits with 2 for the arguments %j, and says that the option must follow the command name',
    async (argv, message, hint) => {
      const { code, stderr } = await run(argv)
      expect(code).toBe(2)
      expect(stderr).toContain(message)
      expect(stderr).toContain(hint)
    },
  )

  it('suggests the -- separator if the user runs `muster run --all sh -c true`, where -c is meant for sh', async () => {
    const { code, stderr } = await run(['run', '--all', 'sh', '-c', 'true'])
    expect([code, stderr]).toEqual([2, expect.stringContaining("unknown option '-c'")])
    expect(stderr).toContain('write -- before the command: `muster run [options] -- <command...>`')
  })

  it('suggests --config FILE if the user runs `muster up FILE`', async () => {
    const { code, stderr } = await run(['up', 'shop-12.yaml'])
    expect([code, stderr]).toEqual([2, expect.stringContaining('write --config shop-12.yaml')])
  })

  it('reports "unknown option" for the misspelt option in `muster --jsn status`', async () => {
    expect((await run(['--jsn', 'status'])).stderr).toContain("unknown option '--jsn'")
  })
})

describe('the CLI’s help text', () => {
  it('is printed by --help for commands such as `up` and `status`, and lists the exit codes', async () => {
    const commands = [
      'up',
      'status',
      'token new',
      'token inspect',
      'token pin',
      'config check',
      'config print',
    ]
    for (const command of [
      ...commands,
      'operator new',
      'operator public',
      'kubeconfig',
      'history',
      'adopt',
      'reset',
      '',
    ]) {
      const { code, stdout, stderr } = await run([
        ...command.split(' ').filter((word) => word !== ''),
        '--help',
      ])
      expect([code, stderr], command).toEqual([0, ''])
      expect(stdout, command).toContain(`Usage: muster ${command}`.trimEnd())
      expect(stdout, command).toContain('Exit codes: 0')
      expect(stdout, command).not.toContain('(default: [])')
    }
  })

  it('is the same for `muster help COMMAND` and `muster COMMAND --help`, including for subcommands', async () => {
    for (const command of [['status'], ['node', 'promote'], ['token', 'new']])
      expect((await run(['help', ...command])).stdout).toBe((await run([...command, '--help'])).stdout)
    expect((await run(['help', 'node'])).stdout).toContain('Usage: muster node')
    const unknown = await run(['help', 'node', 'promot'])
    expect([unknown.code, unknown.stderr]).toEqual([2, expect.stringContaining('did you mean promote?')])
  })

  it('groups all commands under headings by task, in a fixed order', async () => {
    const { stdout } = await run(['help'])
    expect(stdout.match(/^.*commands:$/gim)).toEqual(Object.values(HELP_GROUPS))
  })

  it('lists subcommands that are defined in src/features, such as `node reset`, along with the built-in ones', async () => {
    expect((await run(['node', '--help'])).stdout).toMatch(/^ {2}list .*^ {2}reset /ms)
  })

  it('lists the network ports that muster needs, and refers to the installation guide', async () => {
    const { stdout } = await run(['--help'])
    for (const wanted of ['7946/tcp', '51871/udp', '5353/udp', 'muster0', 'docs/installing.md'])
      expect(stdout).toContain(wanted)
  })

  it('goes to stderr with exit code 2 if no command is given', async () => {
    for (const argv of [[], ['token'], ['config']]) {
      const { code, stdout, stderr } = await run(argv)
      expect([code, stdout]).toEqual([2, ''])
      expect(stderr).toContain('Usage: muster')
    }
  })

  it('uses the default width on a terminal of unknown size', async () => {
    const { stdout } = await run(['status', '--help'], { stdout: new Screen(true, 0, 0) })
    expect(stdout).toBe((await run(['status', '--help'])).stdout)
  })

  it.each([[['reset', '--help']], [[]]])(
    'is wrapped to fit an 80-column terminal if muster’s argument list is %j',
    async (argv) => {
      const [stdout, stderr] = [new Screen(true, 80), new Screen(true, 80)]
      await run(argv, { stdout, stderr })
      // Examples are not wrapped.
      const text = stdout.text + stderr.text
      const lines = text.split('\n').filter((line) => !line.startsWith('  muster '))
      expect(lines.length).toBeGreaterThan(15)
      expect(Math.max(...lines.map((line) => line.length))).toBeLessThanOrEqual(80)
    },
  )
})

describe('muster version', () => {
  it('prints the muster and Node.js versions as text and JSON', async () => {
    const text = `muster ${VERSION} (Node ${process.versions.node})\n`
    expect(await run(['version'])).toEqual({ code: 0, stdout: text, stderr: '' })
    expect(await run(['--version'])).toEqual({ code: 0, stdout: text, stderr: '' })
    const document = {
      name: 'muster',
      version: VERSION,
      commit: null,
      node: process.versions.node,
      level: MAX_FORMAT_LEVEL,
    }
    expect(documentOf(await run(['version', '--json']))).toEqual(document)
  })

  it('exits with 2 for an unknown option or argument', async () => {
    expect((await run(['version', '--jsn'])).code).toBe(2)
    expect((await run(['version', 'all'])).code).toBe(2)
  })
})

it('after an unexpected exception, the CLI exits with 1 and asks the user to report a bug', async () => {
  const ran = await run(['up'], { runDaemon: () => Promise.reject(new TypeError('x is not a function')) })
  expect(ran.code).toBe(1)
  expect(ran.stderr).toContain('x is not a function')
  expect(ran.stderr).toContain('please report it')
})

it('the CLI exits with 0, 1, 2 or 3 for random arguments, and prints any error as one JSON document with --json', async () => {
  const word = fc.oneof(
    fc.string({ unit: 'binary' }),
    fc.constantFrom(
      'status',
      'token',
      'new',
      'config',
      'check',
      '--',
      '-',
      '--wait',
      '--socket',
      '--help',
      '--yes',
    ),
  )
  await fc.assert(
    fc.property(fc.array(word, { maxLength: 4 }), async (words) => {
      const env = { MUSTER_SOCKET: '/nonexistent/socket', MUSTER_CONFIG: '/nonexistent.yaml' }
      const runDaemon = (): Promise<number> => Promise.resolve(0)
      const argv = [...words.filter((item) => item !== '--watch'), '--json']
      const ran = await run(argv, {
        env,
        runDaemon,
        timeout: AbortSignal.abort(),
        leaving: AbortSignal.abort(),
      })
      expect([0, 1, 2, 3]).toContain(ran.code)
      if (ran.code !== 0) expect(documentOf(ran)).toMatchObject({ error: { message: expect.any(String) } })
    }),
    { numRuns: 200 },
  )
})

it('the CLI exits with 0 and prints no error if its stdout pipe is closed', async () => {
  const script = `
    import { runCommand } from '${join(import.meta.dirname, '../../src/cli/command.ts')}'
    process.stdin.once('data', async () => {
      process.exitCode = await runCommand(['--help'], '1')
      process.stdin.destroy()
    })
  `
  const child = spawn(process.execPath, ['--input-type=module', '--eval', script])
  let stderr = ''
  child.stderr.on('data', (chunk) => {
    stderr += String(chunk)
  })
  child.stdout.destroy()
  child.stdin.write('go')
  const [code] = await once(child, 'close')
  expect([code, stderr]).toEqual([0, ''])
})
