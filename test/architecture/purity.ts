/**
 * Finds nondeterministic code in src/core. src/core/tsconfig.json already excludes the Node.js APIs, so this check
 * covers JavaScript's built-ins: the clock, random numbers, time zones, locales, promises and module-level state.
 */
import { type CallExpression, type MemberExpression, type NewExpression, Visitor } from 'oxc-parser'
import { type RuleViolation, type SourceFile, violationAt } from './source.ts'

/** The Math functions that are exact in every engine. The rest of Math may differ in the last bit. */
const EXACT = new Set(['abs', 'ceil', 'floor', 'max', 'min', 'round', 'sign', 'trunc', 'imul', 'clz32'])

const LOCAL_TIME =
  /^(get|set)(FullYear|Month|Date|Day|Hours|Minutes|Seconds|Milliseconds|TimezoneOffset)$|^to(Date|Time)String$/

/** Globals whose behaviour depends on more than their arguments. */
const IMPURE_GLOBALS = new Map([
  ['Intl', 'it depends on the machine’s language'],
  ['Promise', 'the host decides the order in which promises resume'],
  ['WeakRef', 'the garbage collector decides what it holds'],
  ['FinalizationRegistry', 'the garbage collector decides when it calls'],
  ['SharedArrayBuffer', 'other threads may write to it'],
  ['Atomics', 'it waits for other threads'],
  ['globalThis', 'it gives access to every global'],
  ['eval', 'dynamic code cannot be checked'],
  ['Function', 'dynamic code cannot be checked'],
])

/** Impure exports of the packages that the core may import. */
const IMPURE_IMPORTS = new Set(['randomBytes', 'nextTick', 'asyncLoop'])

export function purityErrors(source: SourceFile): RuleViolation[] {
  const violations: RuleViolation[] = []
  const add = ({ start }: { start: number }, message: string): void => {
    violations.push(violationAt(source, start, `the core must be pure: ${message}`))
  }

  for (const { entries, start } of source.module.staticImports) {
    for (const { importName } of entries) {
      if (importName.name !== null && IMPURE_IMPORTS.has(importName.name))
        add({ start }, `${importName.name} is impure`)
    }
  }
  for (const statement of source.program.body) {
    const declaration = statement.type === 'ExportNamedDeclaration' ? statement.declaration : statement
    if (declaration?.type === 'VariableDeclaration' && declaration.kind !== 'const')
      add(declaration, 'a variable of the module outlives the step; state belongs in the state')
  }

  const isDate = (node: CallExpression | NewExpression): boolean =>
    node.callee.type === 'Identifier' && node.callee.name === 'Date'
  const asynchronous = (node: { start: number; async: boolean }): void => {
    if (node.async) add(node, 'the host decides when an async function resumes')
  }
  new Visitor({
    NewExpression(node) {
      if (isDate(node) && node.arguments.length === 0) add(node, 'new Date() reads the clock; take `now`')
    },
    CallExpression(node) {
      if (isDate(node)) add(node, 'Date() reads the clock; take `now`')
    },
    MemberExpression(node) {
      const name = memberName(node)
      const object = node.object.type === 'Identifier' ? node.object.name : null
      if (name === null) return
      if (object === 'Date' && name !== 'UTC') add(node, `Date.${name} reads the clock or the time zone`)
      if (object === 'Math' && name === 'random')
        add(node, 'Math.random() is not deterministic; use the seeded generator in the state')
      else if (object === 'Math' && !EXACT.has(name)) add(node, `Math.${name} may differ between engines`)
      if (name === 'localeCompare' || name.startsWith('toLocale'))
        add(node, `${name} depends on the machine’s language; compare with < or by code units`)
      if (LOCAL_TIME.test(name)) add(node, `${name} depends on the time zone; use its UTC form`)
    },
    ForInStatement(node) {
      add(node, 'for…in takes number-like keys first; use for…of over a collection with an order')
    },
    AwaitExpression(node) {
      add(node, 'the host decides when an await resumes')
    },
    FunctionDeclaration: asynchronous,
    FunctionExpression: asynchronous,
    ArrowFunctionExpression: asynchronous,
    Identifier(node) {
      const why = IMPURE_GLOBALS.get(node.name)
      if (why !== undefined) add(node, `${node.name}: ${why}`)
    },
  }).visit(source.program)
  return violations
}

function memberName({ computed, property }: MemberExpression): string | null {
  if (!computed) return property.type === 'Identifier' ? property.name : null
  return property.type === 'Literal' && typeof property.value === 'string' ? property.value : null
}
