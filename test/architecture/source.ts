/** Source files as the house rules see them, parsed once. */
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Comment, type EcmaScriptModule, type Program, parseSync } from 'oxc-parser'

export interface SourceFile {
  /** Below the root. */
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

/** @throws for what is no TypeScript: a checker that skips what it cannot read is silently green */
export function parseSource(path: string, text: string): SourceFile {
  const { program, module, comments, errors } = parseSync(path, text)
  const [error] = errors
  if (error !== undefined) throw new Error(`${path}: ${error.message}`)
  return { path, text, program, module, comments }
}

/** Without generated files. */
export function readSources(root: string, rooms: readonly string[]): SourceFile[] {
  return rooms
    .flatMap((room) => globSync(`${room}/**/*.ts`, { cwd: root, exclude: ['**/*_pb.ts'] }))
    .sort()
    .map((path) => parseSource(path, readFileSync(join(root, path), 'utf8')))
}

export const violationAt = ({ path, text }: SourceFile, offset: number, message: string): RuleViolation => ({
  at: `${path}:${text.slice(0, offset).split('\n').length}`,
  message,
})
