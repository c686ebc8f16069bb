/** Generates the command reference and the configuration key reference of the manual. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { allHelp } from '../../scripts/manual.ts'
import { musterKeys } from '../../src/config/merging/schema.ts'
import { keysWhere } from '../../src/core/base/setting-keys.ts'

export function commandsPage(): string {
  const commands = allHelp().map((command) => ({ ...command, depth: command.path.split(' ').length }))
  const rows = commands
    .filter(({ depth }) => depth === 2)
    .map(({ path, about }) => `| [${path}](#${path.replaceAll(' ', '-')}) | ${about} |`)
  const sections = commands.map(
    ({ path, depth, help }) => `${depth > 2 ? '###' : '##'} ${path}\n\n\`\`\`text\n${help.trim()}\n\`\`\`\n`,
  )
  return `<!-- Generated from src/cli/command.ts. -->
# Commands

This page contains the help of every command. You can also read it with \`muster help COMMAND\` or \`man
muster-COMMAND\`.

| Command | Purpose |
|---|---|
${rows.join('\n')}

${sections.join('\n')}`
}

interface Explained {
  readonly comment: string[]
  readonly rows: string[]
}

/** Parses reference.yaml. A comment describes the keys that follow it, and a commented-out key is an example. */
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
      ?.rows.push(`**\`${key}\`** (${ownerOf(key)}) ${isExample ? 'example:' : 'default:'} \`${value}\``)
  }
  return groups
}

const isAtOrBelow = (key: string, section: string): boolean => `${key}.`.startsWith(`${section}.`)

function ownerOf(key: string): string {
  const isAmong = (keys: string[]): boolean => keys.some((each) => isAtOrBelow(each, key))
  if (isAmong(keysWhere((row) => row.isFixed === true))) return 'fixed'
  return isAmong(keysWhere((row) => row.isPerMachine !== true)) ? 'cluster' : 'machine'
}

export function keysPage(): string {
  // An indented line of a comment is an example.
  const prose = (line: string): string => (line.startsWith(' ') ? `\`${line.trim()}\`` : line)
  const items = explainedKeys().map(
    ({ rows, comment }) => `- ${[...rows.map((row) => `${row}\\`), ...comment.map(prose)].join('\n  ')}\n`,
  )
  return `<!-- Generated from config/reference.yaml and src/core/base/setting-keys.ts. -->
# Configuration keys

This page lists all configuration keys under \`muster:\`. Only the token is required.
[reference.yaml](../config/reference.yaml) contains the same keys as a commented file, and explains which files muster
reads. User accounts and networking for muster's own image are set [in the cloud-config](cloud-config.md).

Each key has a scope, which determines how you change it after the cluster has formed.

| Scope | How to change the key |
|---|---|
| cluster | [Set it on any server](kubernetes.md#change-a-setting). |
| machine | Edit the machine's configuration file, and restart muster on that machine. |
| fixed | The key cannot be changed. |

${items.join('\n')}`
}
