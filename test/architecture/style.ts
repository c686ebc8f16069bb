/** House rules that neither the compiler nor the linter knows. */
import { type Expression, type SpreadElement, Visitor } from 'oxc-parser'
import * as z from 'zod'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

const UNFINISHED = /\b(TODO|FIXME|XXX|HACK)\b/
const SILENCED = /@ts-(ignore|expect-error|nocheck)|eslint-disable|biome-ignore-(all|start)/

/** Such a test would not run, or others would not. */
const LEFT_OUT = new Set(['skip', 'only', 'todo', 'skipIf', 'runIf', 'fails'])
const SUITES = new Set(['it', 'test', 'describe', 'bench'])

/** toMatchObject takes a regular expression for an object without keys, which matches every text. */
const PARTIAL_MATCHERS = new Set(['toMatchObject', 'objectContaining'])

function bareExpressionsIn(node: Expression | SpreadElement | null): number[] {
  if (node?.type === 'ArrayExpression') return node.elements.flatMap(bareExpressionsIn)
  if (node?.type === 'ObjectExpression')
    return node.properties.flatMap((each) => (each.type === 'Property' ? bareExpressionsIn(each.value) : []))
  if (node?.type === 'Literal') return 'regex' in node ? [node.start] : []
  const isMade =
    node?.type === 'NewExpression' && node.callee.type === 'Identifier' && node.callee.name === 'RegExp'
  return isMade ? [node.start] : []
}

export function styleErrors(source: SourceFile): RuleViolation[] {
  const { comments, program } = source
  const faults: RuleViolation[] = []
  const add = (offset: number, message: string): void =>
    void faults.push(violationAt(source, offset, message))

  for (const { start, value } of comments) {
    if (UNFINISHED.test(value)) add(start, `unfinished: ${value.trim()}`)
    if (SILENCED.test(value)) add(start, `silences a checker: ${value.trim()}`)
  }

  new Visitor({
    ClassDeclaration({ id, superClass, body }) {
      if (superClass?.type !== 'Identifier' || !superClass.name.endsWith('Error')) return
      for (const member of body.body) {
        if (member.type !== 'PropertyDefinition' || member.value?.type !== 'Literal') continue
        if (member.key.type !== 'Identifier' || member.key.name !== 'name') continue
        if (member.value.value !== id?.name)
          add(member.start, `${id?.name} calls itself ${member.value.value}`)
      }
    },
    CallExpression({ callee, arguments: given }) {
      if (callee.type !== 'MemberExpression' || callee.property.type !== 'Identifier') return
      if (!PARTIAL_MATCHERS.has(callee.property.name)) return
      for (const at of given.flatMap(bareExpressionsIn))
        add(
          at,
          `a bare regular expression in ${callee.property.name} checks nothing: use expect.stringMatching`,
        )
    },
    MemberExpression(node) {
      if (node.computed || node.property.type !== 'Identifier' || !LEFT_OUT.has(node.property.name)) return
      if (node.object.type === 'Identifier' && SUITES.has(node.object.name))
        add(node.start, `${node.object.name}.${node.property.name}: every test runs, everywhere`)
    },
  }).visit(program)
  return faults
}

const Lock = z.object({
  packages: z.record(
    z.string(),
    z.object({ resolved: z.string().optional(), integrity: z.string().optional() }),
  ),
})

/** In package-lock.json every package has its checksum, and no address, so that any registry serves. */
export function lockErrors(text: string): string[] {
  return Object.entries(Lock.parse(JSON.parse(text)).packages).flatMap(([path, { resolved, integrity }]) => [
    ...(resolved === undefined ? [] : [`${path} says where it comes from: ${resolved}`]),
    ...(path === '' || integrity !== undefined ? [] : [`${path} has no checksum`]),
  ])
}
