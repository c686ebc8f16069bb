/**
 * Mutation operators: what could stand in place of a node of the syntax tree. Messages, log lines and types
 * are left alone, as no test checks their words.
 */
import type { Node } from 'oxc-parser'

/** `text` replaces the node, or the part of it that `span` names. */
export interface Mutation {
  readonly operator: string
  readonly span: { readonly start: number; readonly end: number }
  readonly text: string
}

export interface MutationPlace {
  readonly node: Node
  readonly parent: Node | null
  source(span: { readonly start: number; readonly end: number }): string
}

const BOUNDARY: Readonly<Record<string, string>> = { '<': '<=', '<=': '<', '>': '>=', '>=': '>' }
const NEGATED: Readonly<Record<string, string>> = { '===': '!==', '!==': '===', '<': '>=', '>': '<=' }
const ARITHMETIC: Readonly<Record<string, string>> = { '+': '-', '-': '+', '*': '/', '/': '*', '%': '*' }
const METHODS: Readonly<Record<string, string>> = {
  some: 'every',
  every: 'some',
  min: 'max',
  max: 'min',
  find: 'findLast',
}
/** Without these calls a list is only longer, or in another order. */
const PASSING = new Set(['filter', 'sort', 'toSorted', 'reverse', 'toReversed', 'slice'])
/** Calls without effect on behaviour. */
const TELLING = new Set(['log'])

export function mutationsAt(place: MutationPlace): Mutation[] {
  const { node, parent, source } = place
  switch (node.type) {
    case 'BinaryExpression': {
      const { left, right, operator } = node
      const between = { start: left.end, end: right.start }
      const swap = (name: string, by: Readonly<Record<string, string>>): Mutation[] => {
        const other = by[operator]
        if (other === undefined) return []
        return [{ operator: name, span: between, text: source(between).replace(operator, other) }]
      }
      const isText = [left, right].some((side) => isTextual(side))
      return [
        ...swap('boundary', BOUNDARY),
        ...swap('comparison negated', NEGATED),
        ...(isText ? [] : swap('arithmetic', ARITHMETIC)),
      ]
    }
    case 'LogicalExpression': {
      const { left, right, operator } = node
      if (operator === '??') {
        // As the whole body of an arrow function, a bare object would be a block.
        const text = right.type === 'ObjectExpression' ? `(${source(right)})` : source(right)
        return [{ operator: 'fallback only', span: node, text }]
      }
      const between = { start: left.end, end: right.start }
      const other = operator === '&&' ? '||' : '&&'
      return [
        {
          operator: 'and, or',
          span: node,
          text: `(${source({ start: node.start, end: between.start })} ${other} ${source(right)})`,
        },
        { operator: 'half a condition', span: node, text: source(left) },
        { operator: 'half a condition', span: node, text: source(right) },
      ]
    }
    case 'UnaryExpression':
      return node.operator === '!'
        ? [{ operator: 'not dropped', span: node, text: source(node.argument) }]
        : []
    case 'Literal':
      if (typeof node.value === 'boolean') {
        return [{ operator: 'constant', span: node, text: String(!node.value) }]
      }
      if (typeof node.value === 'number' && node.value <= 2 && parent?.type !== 'Property') {
        return [{ operator: 'constant', span: node, text: String(node.value === 1 ? 0 : node.value + 1) }]
      }
      return []
    case 'ConditionalExpression':
      return [
        { operator: 'always', span: node.test, text: 'true' },
        { operator: 'never', span: node.test, text: 'false' },
      ]
    case 'IfStatement':
      return [
        { operator: 'always', span: node.test, text: 'true' },
        { operator: 'never', span: node.test, text: 'false' },
      ]
    case 'ExpressionStatement':
      return isTelling(node.expression) ? [] : [{ operator: 'statement dropped', span: node, text: ';' }]
    case 'ContinueStatement':
    case 'BreakStatement':
      return parent?.type === 'SwitchCase' ? [] : [{ operator: 'statement dropped', span: node, text: ';' }]
    case 'ReturnStatement':
      return node.argument === null ? [{ operator: 'statement dropped', span: node, text: ';' }] : []
    case 'FunctionDeclaration':
    case 'FunctionExpression':
    case 'ArrowFunctionExpression': {
      const { body, returnType } = node
      if (body?.type !== 'BlockStatement' || body.body.length < 2) return []
      const start = body.start + 1
      return early(
        returnType?.typeAnnotation.type,
        returnType === null || returnType === undefined ? '' : source(returnType),
      ).map((value) => ({ operator: 'returns early', span: { start, end: start }, text: ` ${value};` }))
    }
    case 'CallExpression': {
      const { callee } = node
      if (callee.type !== 'MemberExpression' || callee.computed) return []
      const { property, object } = callee
      if (property.type !== 'Identifier') return []
      const other = Object.hasOwn(METHODS, property.name) ? METHODS[property.name] : undefined
      if (other !== undefined) return [{ operator: 'method', span: property, text: other }]
      if (!PASSING.has(property.name)) return []
      return [{ operator: 'call dropped', span: node, text: source(object) }]
    }
    case 'SpreadElement':
      return parent?.type === 'ArrayExpression' || parent?.type === 'ObjectExpression'
        ? [
            {
              operator: 'part dropped',
              span: node,
              text: parent.type === 'ArrayExpression' ? '...[]' : '...{}',
            },
          ]
        : []
    case 'Property': {
      // Only if the object has a spread, which then keeps the old field.
      const isUpdate =
        parent?.type === 'ObjectExpression' && parent.properties.some(({ type }) => type === 'SpreadElement')
      return isUpdate ? [{ operator: 'field unchanged', span: node, text: '...{}' }] : []
    }
    default:
      return []
  }
}

const isTextual = (node: Node): boolean =>
  node.type === 'TemplateLiteral' ||
  (node.type === 'Literal' && typeof node.value === 'string') ||
  (node.type === 'BinaryExpression' && (isTextual(node.left) || isTextual(node.right)))

const isTelling = (node: Node): boolean =>
  node.type === 'CallExpression' && node.callee.type === 'Identifier' && TELLING.has(node.callee.name)

function early(type: string | undefined, text: string): string[] {
  if (type === 'TSVoidKeyword') return ['return']
  if (type === 'TSBooleanKeyword') return ['return true', 'return false']
  if (/\|\s*null\s*$/.test(text)) return ['return null']
  if (/\|\s*undefined\s*$/.test(text)) return ['return undefined']
  if (/\[\]\s*$/.test(text)) return ['return []']
  return []
}
