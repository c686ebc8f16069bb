/** Finds all possible mutations of src/core, and draws some, the same for one seed. */
import { globSync, readFileSync } from 'node:fs'
import { fileURLToPath } from 'node:url'
import { type Node, parseSync, visitorKeys } from 'oxc-parser'
import { randomFrom } from '../engine/random.ts'
import { mutationsAt } from './operators.ts'
import type { MutationSite } from './site.ts'

export const CORE = fileURLToPath(new URL('../../src/core/', import.meta.url))

/** Types and the schemas of messages decide nothing. Parsing has its own tests. */
const isType = (node: Node): boolean =>
  node.type.startsWith('TS') && !/^TS(As|Satisfies|NonNull)/.test(node.type)

export function allSites(): MutationSite[] {
  return globSync('**/*.ts', { cwd: CORE })
    .sort()
    .flatMap((file) => sitesIn(file, readFileSync(`${CORE}${file}`, 'utf8')))
}

/** Visits all of a file's syntax tree but its types, parents first. */
export function walk(file: string, text: string, take: (node: Node, parent: Node | null) => void): void {
  const { program, errors } = parseSync(file, text)
  const [error] = errors
  if (error !== undefined) throw new Error(`${file}: ${error.message}`)
  const visit = (node: Node, parent: Node | null): void => {
    if (isType(node)) return
    take(node, parent)
    for (const key of visitorKeys[node.type] ?? []) {
      const child: unknown = Reflect.get(node, key)
      for (const one of Array.isArray(child) ? child : [child]) if (isNode(one)) visit(one, node)
    }
  }
  visit(program, null)
}

export function sitesIn(file: string, text: string): MutationSite[] {
  const lines = text.split('\n')
  const starts = [0]
  for (const line of lines) starts.push((starts.at(-1) ?? 0) + line.length + 1)
  const sites: MutationSite[] = []
  walk(file, text, (node, parent) => {
    for (const { operator, span, text: to } of mutationsAt({
      node,
      parent,
      source: ({ start, end }) => text.slice(start, end),
    })) {
      const { start, end } = span
      const line = starts.findLastIndex((first) => first <= start) + 1
      const at = lines[line - 1]?.trim() ?? ''
      const was = oneLine(text.slice(start, end))
      const change = `${operator}: ${was === '' ? '' : `${was} → `}${oneLine(to)}`
      sites.push({ file, start, end, to, operator, line, at, change })
    }
  })
  return sites
}

/** Operators take turns, or most of the sample would be comparisons. */
export function drawSites(sites: readonly MutationSite[], seed: number): MutationSite[] {
  const random = randomFrom(seed, 'sample')
  const piles = new Map<string, MutationSite[]>()
  for (const site of sites) piles.set(site.operator, [...(piles.get(site.operator) ?? []), site])
  const shuffled = [...piles.values()].map((pile) => random.shuffled(pile))
  const drawn: MutationSite[] = []
  for (let round = 0; drawn.length < sites.length; round++) {
    for (const pile of shuffled) {
      const site = pile[round]
      if (site !== undefined) drawn.push(site)
    }
  }
  return drawn
}

const isNode = (value: unknown): value is Node =>
  typeof value === 'object' && value !== null && 'type' in value && typeof value.type === 'string'

export const oneLine = (text: string): string => text.replaceAll(/\s+/g, ' ').trim()
