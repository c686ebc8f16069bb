/** Vitest runs clean-up hooks also after a failed set-up. A hook that then throws buries the set-up's error. */
import { type Span, Visitor } from 'oxc-parser'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

const HOOKS = new Set(['afterAll', 'afterEach'])

const contains = (outer: Span, inner: Span): boolean => outer.start <= inner.start && inner.end <= outer.end

/** Reports where a clean-up hook reads a property of a variable that has no initial value, without a check. */
export function cleanUpErrors(source: SourceFile): RuleViolation[] {
  const unassigned = new Set<string>()
  const hooks: Span[] = []
  const checked: Span[] = []
  const reads: (Span & { readonly name: string })[] = []
  new Visitor({
    VariableDeclaration({ kind, declarations }) {
      for (const { id, init } of declarations)
        if (kind === 'let' && init === null && id.type === 'Identifier') unassigned.add(id.name)
    },
    CallExpression(call) {
      if (call.callee.type === 'Identifier' && HOOKS.has(call.callee.name)) hooks.push(call)
    },
    IfStatement({ consequent }) {
      checked.push(consequent)
    },
    MemberExpression({ object, optional }) {
      if (object.type === 'Identifier' && !optional) reads.push(object)
    },
  }).visit(source.program)
  return reads
    .filter((read) => unassigned.has(read.name) && hooks.some((hook) => contains(hook, read)))
    .filter((read) => !checked.some((branch) => contains(branch, read)))
    .map(({ start, name }) =>
      violationAt(source, start, `${name} is undefined if the set-up fails: write ${name}?.`),
    )
}
