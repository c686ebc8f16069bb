/** Reads and parses source files for the architecture tests. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Comment, type EcmaScriptModule, type Program, parseSync } from 'oxc-parser'

export interface SourceFile {
  /** Relative to the repository root. */
  readonly path: string
  readonly text: string
  readonly program: Program
  readonly module: EcmaScriptModule
  readonly comments: readonly Comment[]
}

export interface RuleViolation {
  /** `file:line` */
  readonly at: string
  readonly message: string
}

/** @throws on a syntax error, because a skipped file would pass every check */
export function parseSource(path: string, text: string): SourceFile {
  const { program, module, comments, errors } = parseSync(path, text)
  const [error] = errors
  if (error !== undefined) throw new Error(`${path}: ${error.message}`)
  return { path, text, program, module, comments }
}

/** Parses all TypeScript files in the directories, except generated files. */
export function readSources(root: string, directories: readonly string[]): SourceFile[] {
  return directories
    .flatMap((directory) => globSync(`${directory}/**/*.ts`, { cwd: root, exclude: ['**/*_pb.ts'] }))
    .sort()
    .map((path) => parseSource(path, readFileSync(join(root, path), 'utf8')))
}

export const violationAt = ({ path, text }: SourceFile, offset: number, message: string): RuleViolation => ({
  at: `${path}:${text.slice(0, offset).split('\n').length}`,
  message,
})
