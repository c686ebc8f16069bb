/** Checks the style rules that neither the compiler nor the linter covers. */
import { type Expression, type SpreadElement, Visitor } from 'oxc-parser'
import * as z from 'zod'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

const UNFINISHED = /\b(TODO|FIXME|XXX|HACK)\b/
const SILENCED = /@ts-(ignore|expect-error|nocheck)|eslint-disable|biome-ignore-(all|start)/

/** Modifiers that disable a test, or all other tests. */
const DISABLING_MODIFIERS = new Set(['skip', 'only', 'todo', 'skipIf', 'runIf', 'fails'])
const SUITES = new Set(['it', 'test', 'describe', 'bench'])

/** toMatchObject treats a regular expression as an empty object, which matches any string. */
const PARTIAL_MATCHERS = new Set(['toMatchObject', 'objectContaining'])

function bareExpressionsIn(node: Expression | SpreadElement | null): number[] {
  if (node?.type === 'ArrayExpression') return node.elements.flatMap(bareExpressionsIn)
  if (node?.type === 'ObjectExpression')
    return node.properties.flatMap((each) => (each.type === 'Property' ? bareExpressionsIn(each.value) : []))
  if (node?.type === 'Literal') return 'regex' in node ? [node.start] : []
  const isConstructed =
    node?.type === 'NewExpression' && node.callee.type === 'Identifier' && node.callee.name === 'RegExp'
  return isConstructed ? [node.start] : []
}

export function styleErrors(source: SourceFile): RuleViolation[] {
  const { comments, program } = source
  const violations: RuleViolation[] = []
  const add = (offset: number, message: string): void =>
    void violations.push(violationAt(source, offset, message))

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
      if (
        node.computed ||
        node.property.type !== 'Identifier' ||
        !DISABLING_MODIFIERS.has(node.property.name)
      )
        return
      if (node.object.type === 'Identifier' && SUITES.has(node.object.name))
        add(node.start, `${node.object.name}.${node.property.name}: every test runs, everywhere`)
    },
  }).visit(program)
  return violations
}

const Lock = z.object({
  packages: z.record(
    z.string(),
    z.object({ resolved: z.string().optional(), integrity: z.string().optional() }),
  ),
})

/** Checks that each package in package-lock.json has a checksum and no URL, so that any registry works. */
export function lockErrors(text: string): string[] {
  return Object.entries(Lock.parse(JSON.parse(text)).packages).flatMap(([path, { resolved, integrity }]) => [
    ...(resolved === undefined ? [] : [`${path} has a registry URL: ${resolved}`]),
    ...(path === '' || integrity !== undefined ? [] : [`${path} has no checksum`]),
  ])
}
