/** Makes the manual's pages of all verbs and all keys from their tables. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { allHelp } from '../../scripts/manual.ts'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { keysWhere } from '../../src/core/base/setting-keys.ts'

export function commandsPage(): string {
  const verbs = allHelp().map((verb) => ({ ...verb, depth: verb.path.split(' ').length }))
  const rows = verbs
    .filter(({ depth }) => depth === 2)
    .map(({ path, about }) => `| [${path}](#${path.replaceAll(' ', '-')}) | ${about} |`)
  const sections = verbs.map(
    ({ path, depth, help }) => `${depth > 2 ? '###' : '##'} ${path}\n\n\`\`\`text\n${help.trim()}\n\`\`\`\n`,
  )
  return `<!-- Generated from src/cli/command.ts. -->
# Commands

\`muster help VERB\` and \`man muster-VERB\` say the same.

| verb | does |
|---|---|
${rows.join('\n')}

${sections.join('\n')}`
}

interface Explained {
  readonly comment: string[]
  readonly rows: string[]
}

/** A comment in reference.yaml explains the keys below it. A key that is itself commented out shows an example. */
function explainedKeys(): Explained[] {
  const text = readFileSync(join(import.meta.dirname, '../../config/reference.yaml'), 'utf8')
  const groups: Explained[] = []
  const path: string[] = []
  let comment: string[] = []
  for (const line of text.slice(text.indexOf('\nmuster:')).split('\n')) {
    const [, indent = '', mark, name = '', value] = /^( +)(# )?([a-z0-9_]+):(?: (.+))?$/.exec(line) ?? []
    const depth = indent.length / 2 - 1
    const key = [...path.slice(0, depth), name].join('.')
    if (!musterKeys().some((known) => isAtOrBelow(known, key))) {
      if (/^ +# /.test(line)) comment.push(line.replace(/^ +# /, ''))
      continue
    }
    path[depth] = name
    if (value === undefined) continue
    if (comment.length > 0) groups.push({ comment, rows: [] })
    comment = []
    const isExample = mark !== undefined || key === 'token' || key === 'expect'
    groups
      .at(-1)
      ?.rows.push(`**\`${key}\`** (${ownerOf(key)}) ${isExample ? 'such as' : 'by default'} \`${value}\``)
  }
  return groups
}

const isAtOrBelow = (key: string, section: string): boolean => `${key}.`.startsWith(`${section}.`)

function ownerOf(key: string): string {
  const isAmong = (keys: string[]): boolean => keys.some((each) => isAtOrBelow(each, key))
  if (isAmong(keysWhere((row) => row.isFixed === true))) return 'fixed'
  return isAmong(keysWhere((row) => row.isOfMachine !== true)) ? 'cluster' : 'machine'
}

export function keysPage(): string {
  // An indented line of a comment is an example.
  const prose = (line: string): string => (line.startsWith(' ') ? `\`${line.trim()}\`` : line)
  const items = explainedKeys().map(
    ({ rows, comment }) => `- ${[...rows.map((row) => `${row}\\`), ...comment.map(prose)].join('\n  ')}\n`,
  )
  return `<!-- Generated from config/reference.yaml and src/core/base/setting-keys.ts. -->
# Keys

All keys below \`muster:\`. Only the token is required. [reference.yaml](../config/reference.yaml) has them as a file, and
says which files muster reads. Accounts and the network of muster's own image are [in the cloud-config](cloud-config.md).

| marked | to change it once the cluster exists |
|---|---|
| cluster | [set it on any server](kubernetes.md#settings-and-versions) |
| machine | edit that machine's file, and restart muster there |
| fixed | it cannot change |

${items.join('\n')}`
}
