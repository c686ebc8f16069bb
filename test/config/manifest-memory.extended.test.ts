/** Reads large manifests in a process whose heap is too small for their syntax trees. */
import { join } from 'node:path'
import { execa } from 'execa'
import { expect, it } from 'vitest'
import { putFile, testDirectory } from '../directories.ts'

const SCRIPT = `
  const { readManifest } = await import(process.argv[1])
  const reading = readManifest(fs.readFileSync(process.argv[2]), 'it')
  console.log(reading.message ?? \`\${reading.objects.length} objects\`)`
const MODULE = join(import.meta.dirname, '../../src/config/manifest/read-manifest.ts')

const ITEM = `- apiVersion: example.org/v1\n  kind: Till\n  metadata: {name: a}\n  env:\n${'  - name: A\n    value: b\n'.repeat(30)}`

it.each([
  ['a List of 1,500 objects', `apiVersion: v1\nkind: List\nitems:\n${ITEM.repeat(1_500)}`, '1500 objects'],
  ['8 MB of nested brackets', '['.repeat(8_000_000), 'nested too deeply'],
  ['8 MB of nested JSON', `{"a": ${'['.repeat(4_000_000)}${']'.repeat(4_000_000)}}`, 'nested too deeply'],
  ['8 MB of one repeated key', 'key: value\n'.repeat(720_000), 'repeats keys'],
])('reading %s needs less than 80 MiB of heap', async (_, text, result) => {
  const path = putFile(join(testDirectory(), 'app.yaml'), text)
  const { stdout } = await execa(process.execPath, [
    '--max-old-space-size=80',
    '--eval',
    SCRIPT,
    MODULE,
    path,
  ])
  expect(stdout).toContain(result)
})
