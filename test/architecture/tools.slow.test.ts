import { execFile } from 'node:child_process'
import { cpSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { beforeAll, describe, expect, it } from 'vitest'
import packageJson from '../../package.json' with { type: 'json' }
import { putFile, useSharedDirectory } from '../directories.ts'

const ROOT = join(import.meta.dirname, '../..')
const BIN = join(ROOT, 'node_modules/.bin')
const run = promisify(execFile)

/** A violation in a file of its own, and the tool's expected output. */
interface PlantedViolation {
  readonly label: string
  readonly tool: string
  readonly path: string
  readonly text: string
  readonly expected: RegExp
}

const TYPES = 'tsc --noEmit'
const CORE = 'tsc --noEmit -p src/core'
const LINT = 'biome ci'
const UNUSED = 'knip'

const plants: readonly PlantedViolation[] = [
  ...Object.entries({
    'a wrong type': ['export const a: string = 1', /TS2322/, 'a type mismatch'],
    'an implicit any': ['export const a = (b) => b', /TS7006/],
    'an element that may be missing': [
      'export const a = (b: readonly number[]): number => b[0]',
      /TS2322.*undefined/,
      'an unchecked array index',
    ],
    'an optional that is given as undefined': [
      'export const a: { b?: number } = { b: undefined }',
      /exactOptional/,
      'an optional property set to undefined',
    ],
    'an enum': ['export enum A {}', /TS1294/, 'the use of a TypeScript enum'],
    'a namespace': ['export namespace a { export const b = 1 }', /TS1294/, 'a TypeScript namespace'],
    'a parameter property': ['export class A { constructor(readonly b: number) {} }', /TS1294/],
    'a type imported as a value': ["import { Log } from '../base/log/log.ts'\nexport type A = Log", /TS1484/],
    'a file that is not there': [
      "export { a } from './not-there.ts'",
      /TS2307/,
      'an import of a missing file',
    ],
  } as const).map(([what, [text, expected, label]]) => plant(TYPES, what, 'src/host', text, expected, label)),
  ...Object.entries({
    'a clock': ['export const a = performance.now()', /'performance'/, 'the use of performance.now'],
    'a timer': ['setTimeout(() => undefined, 1)', /'setTimeout'/, 'the use of setTimeout'],
    'a process': ['export const a = process.pid', /'process'/, 'the use of process.pid'],
    'a socket': ["export const a = fetch('http://a.example')", /'fetch'/, 'the use of fetch'],
    'a random number': ['export const a = crypto.randomUUID()', /'crypto'/, 'the use of crypto.randomUUID'],
    'a log': ["console.log('a')", /'console'/, 'the use of console.log'],
    'a buffer of Node': ["export const a = Buffer.from('a')", /'Buffer'/, 'the use of Buffer'],
  } as const).map(([what, [text, expected, label]]) => plant(CORE, what, 'src/core', text, expected, label)),
  ...Object.entries({
    'a default export': ['export default 1', /noDefaultExport/],
    any: ['export const a: any = 1', /noExplicitAny/, 'an explicit any'],
    'an assertion that it is not null': [
      'export const a = (b: number | null) => b!',
      /noNonNullAssertion/,
      'a non-null assertion',
    ],
    'a module of Node without node:': [
      "import 'fs'",
      /useNodejsImportProtocol/,
      'an import that lacks the node: prefix',
    ],
    'half a cycle': [
      "import { b } from './its-other-half.ts'\nexport const a = b",
      /noImportCycles/,
      'the first of two files that import each other',
    ],
    'its other half': [
      "import { a } from './half-a-cycle.ts'\nexport const b = a",
      /noImportCycles/,
      'the second of two files that import each other',
    ],
    'bad formatting': ['export const a = "b";', /format/],
  } as const).map(([what, [text, expected, label]]) => plant(LINT, what, 'src/host', text, expected, label)),
  plant(
    UNUSED,
    'a file that nobody imports',
    'src/host',
    'export const a = 1',
    /a-file-that-nobody-imports\.ts/,
  ),
]

/** Violations for knip that are added to an existing file and to package.json. */
const UNUSED_EXPORT = 'export const plantedExport = 1\n'
const UNUSED_PACKAGE = 'planted-package'

function plant(
  tool: string,
  what: string,
  directory: string,
  text: string,
  expected: RegExp,
  label = what,
): PlantedViolation {
  const path = `${directory}/planted/${what.replaceAll(/[^a-z]+/gi, '-').toLowerCase()}.ts`
  return { label, tool, path, text, expected }
}

describe('npm run check', () => {
  const tree = useSharedDirectory()
  const output = new Map<string, string>()

  beforeAll(async () => {
    for (const name of ['src', 'test', 'sim', 'lab', 'scripts', 'biome.json', 'knip.json', 'tsconfig.json']) {
      cpSync(join(ROOT, name), join(tree, name), { recursive: true })
    }
    cpSync(join(ROOT, 'vitest.config.ts'), join(tree, 'vitest.config.ts'))
    symlinkSync(join(ROOT, 'node_modules'), join(tree, 'node_modules'))
    for (const { path, text } of plants) {
      putFile(join(tree, path), `/** Planted. */\n${text}\n`)
    }
    writeFileSync(
      join(tree, 'src/core/base/ids.ts'),
      readFileSync(join(ROOT, 'src/core/base/ids.ts'), 'utf8') + UNUSED_EXPORT,
    )
    const devDependencies = { ...packageJson.devDependencies, [UNUSED_PACKAGE]: '1.0.0' }
    writeFileSync(join(tree, 'package.json'), JSON.stringify({ ...packageJson, devDependencies }))

    const env = { ...process.env, PATH: `${BIN}:${process.env.PATH}`, NO_COLOR: '1' }
    for (const tool of [TYPES, CORE, `${LINT} --max-diagnostics=none`, UNUSED]) {
      const [file = '', ...args] = tool.split(' ')
      const options = { cwd: tree, env, maxBuffer: 64 << 20 }
      const { stdout, stderr } = await run(file, args, options).then(
        () => ({ stdout: '', stderr: '' }),
        (error: unknown) => error as { stdout: string; stderr: string },
      )
      output.set(tool.replace(/ --max.*/, ''), stdout + stderr)
    }
  }, 600_000)

  it('runs tsc, the linter, knip and the architecture tests', () => {
    const stages = packageJson.scripts.check.split(' && ')
    const tests = 'exec env vitest run test/architecture/tree test/architecture/planted'
    expect(stages).toEqual(expect.arrayContaining([TYPES, CORE, LINT, UNUSED, tests]))
  })

  it.for(plants)('reports $label when it runs `$tool`', ({ tool, path, expected }) => {
    const lines = (output.get(tool) ?? '').split('\n').filter((line) => line.includes(path))
    expect(lines.join('\n')).toMatch(expected)
  })

  it('reports an unused export and an unused npm package in its knip step', () => {
    expect(output.get(UNUSED)).toContain('plantedExport')
    expect(output.get(UNUSED)).toContain(UNUSED_PACKAGE)
  })

  it('runs the linter and the compiler on more than 200 files, so that neither silently skips the repository', async () => {
    const checked = /Checked (\d+) files/.exec(output.get(LINT) ?? '')?.[1]
    expect(Number(checked)).toBeGreaterThan(200)
    const { stdout } = await run(join(BIN, 'tsc'), ['--noEmit', '--listFilesOnly'], { cwd: ROOT })
    expect(stdout.split('\n').filter((line) => !line.includes('node_modules')).length).toBeGreaterThan(200)
  })
})
