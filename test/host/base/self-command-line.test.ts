import { execFileSync } from 'node:child_process'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join, resolve } from 'node:path'
import { afterEach, beforeEach, expect, it } from 'vitest'

/** A script that re-executes itself. The second process prints its arguments. */
const SCRIPT = `import { execFileSync } from 'node:child_process'
import { selfCommandLine } from ${JSON.stringify(resolve('src/host/base/self-command-line.ts'))}
const [program, ...words] = selfCommandLine()
const given = process.argv.slice(2)
process.stdout.write(
  given[0] === 'once more' ? given.join('|') : execFileSync(program, [...words, 'once more', 'a b', ''], { env: {} }),
)`
let script: string

beforeEach(() => {
  script = join(mkdtempSync(join(tmpdir(), 'muster-own-')), 'program.mjs')
  writeFileSync(script, SCRIPT)
})
afterEach(() => rmSync(join(script, '..'), { recursive: true }))

it('selfCommandLine returns a command that restarts the current program, even if the program was started through ld-linux', () => {
  const linked = execFileSync('ldd', [process.execPath], { encoding: 'utf8' })
  const loader = /\/\S*\/ld-linux\S*/.exec(linked)?.[0] ?? ''
  for (const start of [[process.execPath], [loader, process.execPath]]) {
    const [program = '', ...words] = [...start, '--no-warnings', script, 'up', '--listen', '::']
    expect(execFileSync(program, words, { encoding: 'utf8' })).toBe('once more|a b|')
  }
})
