import { spawnSync } from 'node:child_process'
import { fileURLToPath } from 'node:url'
import { describe, expect, test } from 'vitest'
import { wholeNumber } from '../../sim/campaign/flags.ts'

function run(command: 'run' | 'mutants', ...args: readonly string[]) {
  const file = fileURLToPath(new URL(`../../sim/${command}.ts`, import.meta.url))
  return spawnSync(process.execPath, [file, ...args], { encoding: 'utf8', maxBuffer: 1 << 26 })
}

describe('the simulator’s CLI', () => {
  test.each([
    ['an unknown flag', 'run', '--sed', '3'],
    ['a seed that is not a number', 'run', '--seed', 'three'],
    ['a negative seed', 'run', '--seed', '-1'],
    ['`--seeds 0`', 'run', '--seeds', '0'],
    ['both --seed and --seeds', 'run', '--seed', '1', '--seeds', '2'],
    ['an unexpected positional argument', 'run', 'seed'],
    ['--shrink without --seed or --schedule', 'run', '--shrink'],
    ['--seed without a value', 'run', '--seed'],
    ['a --schedule file that does not exist', 'run', '--schedule', '/nowhere.json'],
    ['an unknown bug name for `mutants --only`', 'mutants', '--only', 'no such bug'],
    ['an out-of-range value for `mutants --share`', 'mutants', '--share', '3/2'],
    ['a non-numeric value for `mutants --seeds`', 'mutants', '--seeds', 'many'],
  ] as const)('prints the usage and exits with 2 if given %s', (_, command, ...args) => {
    const { status, stderr, stdout } = run(command, ...args)
    expect(status).toBe(2)
    expect(stdout).toBe('')
    expect(stderr).toMatch(/^.*usage: (node sim\/|npm run sim )/m)
    expect(stderr).not.toContain('    at ')
  })

  test('rejects a numeric option whose value is not an integer or is out of range', () => {
    expect(wholeNumber('seeds', '7', 1)).toBe(7)
    for (const text of ['', '1.5', '1e3', ' 1', '0x10', '9'.repeat(20), '0']) {
      expect(() => wholeNumber('seeds', text, 1)).toThrow('--seeds')
    }
    expect(wholeNumber('nodes', '9', 3, 9)).toBe(9)
    expect(() => wholeNumber('nodes', '10', 3, 9)).toThrow('from 3 to 9')
  })
})

test.each([
  ['--help', 'run', '--help'],
  ['-h after other options', 'mutants', '--seeds', '3', '-h'],
] as const)('the simulator’s CLI prints the usage and exits with 0 for %s', (_, command, ...args) => {
  const { status, stdout, stderr } = run(command, ...args)
  expect(status).toBe(0)
  expect(stdout).toMatch(/^usage: (node sim\/|npm run sim )/)
  expect(stderr).toBe('')
})

describe('a simulator run', () => {
  test('prints the number of simulated scenarios and whether any violated a safety rule, as text or with --json as JSON', () => {
    const { status, stdout } = run('run', '--seeds', '20')
    expect(status).toBe(0)
    expect(stdout).toMatch(/^20 schedules, /)
    expect(stdout).toMatch(/bootstraps +\d+/)
    expect(stdout).toContain('no violation')
    const document = JSON.parse(run('run', '--seeds', '20', '--json').stdout)
    expect(document).toMatchObject({ schedules: 20, violations: [] })
  })

  test('prints a trace of the machines’ messages and disk writes if --seed selects a single seed', () => {
    const { status, stdout } = run('run', '--seed', '5')
    expect(status).toBe(0)
    for (const words of ['starts with an empty disk', 'on disk:', 'will you promise me term', 'sign plan'])
      expect(stdout).toContain(words)
    expect(stdout.trimEnd().split('\n').at(-1)).toMatch(/^seed 5: fine.*digest/)
  })
})
