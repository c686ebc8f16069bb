/** Finds the conditions of a file, and rewrites it so that each can be forced while it runs. */
import type { Node } from 'oxc-parser'
import { oneLine, walk } from './sites.ts'

interface Condition {
  readonly id: string
  readonly start: number
  readonly end: number
  readonly line: number
  readonly text: string
}

export const keyOf = (id: string, value: boolean): string => `${id} ${value}`

const COMPARISONS = new Set(['===', '!==', '==', '!=', '<', '<=', '>', '>='])
const WITH_PREDICATE = new Set(['filter', 'some', 'every', 'find'])

/** The parts of this node that are read as true or false. */
function testedBy(node: Node): Node[] {
  switch (node.type) {
    case 'IfStatement':
    case 'ConditionalExpression':
    case 'WhileStatement':
      return [node.test]
    case 'LogicalExpression':
      return node.operator === '??' ? [] : [node.left, node.right]
    case 'BinaryExpression':
      return COMPARISONS.has(node.operator) ? [node] : []
    case 'CallExpression': {
      const {
        callee,
        arguments: [first],
      } = node
      const method =
        callee.type === 'MemberExpression' && callee.property.type === 'Identifier'
          ? callee.property.name
          : ''
      return WITH_PREDICATE.has(method) && first?.type === 'ArrowFunctionExpression' ? [first.body] : []
    }
    default:
      return []
  }
}

const bare = (node: Node): Node => (node.type === 'ParenthesizedExpression' ? bare(node.expression) : node)

/** Of `a && b`, the conditions are `a` and `b`. */
const isCondition = (node: Node): boolean =>
  node.type === 'LogicalExpression'
    ? node.operator === '??'
    : !['BlockStatement', 'ObjectExpression'].includes(node.type)

export function conditionsIn(file: string, source: string): Condition[] {
  const nodes = new Set<Node>()
  walk(file, source, (node) => {
    for (const tested of testedBy(node).map(bare).filter(isCondition)) nodes.add(tested)
  })
  return [...nodes]
    .sort((a, b) => a.start - b.start || b.end - a.end)
    .map(({ start, end }, index) => ({
      id: `${file} ${index}`,
      start,
      end,
      line: source.slice(0, start).split('\n').length,
      text: oneLine(source.slice(start, end)),
    }))
}

/** Passes each condition through `musterCondition`, which condition-runner.ts provides. */
export const switchable = (file: string, source: string): string =>
  conditionsIn(file, source)
    .flatMap(({ id, start, end }) => [
      { at: start, text: `musterCondition(${JSON.stringify(id)}, ` },
      { at: end, text: ')' },
    ])
    .sort((a, b) => a.at - b.at)
    .reduceRight((all, { at, text }) => `${all.slice(0, at)}${text}${all.slice(at)}`, source)
