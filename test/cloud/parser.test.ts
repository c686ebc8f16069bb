/** Compares what the image's cloud-init reads before and after `muster user-data`. */
import '../seeded.ts'
import { createInterface } from 'node:readline'
import { execa } from 'execa'
import * as fc from 'fast-check'
import { afterAll, expect, it } from 'vitest'
import { cloudImage } from '../../lab/cloud/image.ts'
import { installMissing } from '../../lab/machines/packages.ts'
import { makeUserData } from '../../src/config/user-data/user-data.ts'
import { ConfigError } from '../../src/config.ts'
import { makeFiles, TOKEN } from '../config/config-files.ts'

/**
 * A Python script that prints the settings that cloud-init parses from a file, or null if parsing fails. For generated
 * user data, the script first removes muster's additions.
 */
const READER = `
import json, logging, pprint, sys, jinja2
from cloudinit import handlers, util
from cloudinit.config.cc_write_files import canonicalize_extraction, extract_contents
logging.disable()
def meaning(text, is_generated):
    text = jinja2.Template(text, trim_blocks=True, keep_trailing_newline=True).render(name="shop", map={"a": "b"})
    assert handlers.type_from_starts_with(text) == "text/cloud-config"
    root = util.load_yaml(text)
    keys = root["autoinstall"]["user-data"] if "autoinstall" in root else root
    if is_generated:
        config, script, _, *keys["write_files"] = keys["write_files"]
        assert "muster" not in keys
        assert "#!/bin/bash" in str(extract_contents(script["content"], canonicalize_extraction(script.get("encoding"))))
        keys.update(util.load_yaml(config["content"]))
        if "install-muster" in str(keys.get("bootcmd")): keys["bootcmd"] = keys["bootcmd"][1:]
    for key in ["write_files", "bootcmd"]: keys[key] = keys.get(key) or []
    return pprint.pformat(root)
for line in sys.stdin:
    try: print(json.dumps(meaning(*json.loads(line))))
    except Exception: print("null")
`

await installMissing('boot', (line) => process.stderr.write(`${line}\n`))
const python = execa('chroot', [(await cloudImage()).root, 'python3', '-BuXutf8', '-c', READER], {
  buffer: false,
})
const answers = createInterface(python.stdout)[Symbol.asyncIterator]()
const files = makeFiles()
afterAll(async () => {
  files.remove()
  python.stdin.end()
  await python
})

async function parsedSettings(text: string, isGenerated: boolean): Promise<string | null> {
  python.stdin.write(`${JSON.stringify([text, isGenerated])}\n`)
  return JSON.parse((await answers.next()).value ?? '')
}

const generate = (text: string): string =>
  makeUserData(files.write('in.yaml', text), {
    url: 'http://files.example/m.deb',
    sha256: 'a'.repeat(64),
    retrySeconds: 0,
    allowsMetadata: false,
  }).text

/** In these fragments, `→` stands for a deep indentation. */
const flowValue = fc.constantFrom(
  ...['0644', 'off', '1:30', '1_000', '~', '2024-01-01', '!!binary aGk=', '!!str 1', "it's", 'a#b', 'é😀'],
  ...['"a\nmuster: b"', "'a''\n\nwrite_files:\n# c'", '"a\\\nb\\""', '"a\u2028b\uFEFF"', '"a"#b\n'],
  ...['[\na, # ]"\nb\n]', '{\nmuster: [\n"]"],\n}', '{a: {b: c}}', '{a: 1, a: 2}', '[a: b]'],
  ...[
    '{{ name }}',
    '"{{ map["a"] }}"',
    "{{ name | default('}') }}-1",
    '{% if name %}a{% endif %}b',
    '"$HOME"',
  ],
)
const blockValue = fc.oneof(
  flowValue,
  fc.constantFrom(
    ...['', 'a\n→"b', 'echo [a', 'a # b', '\n→- a\n→- b: c', '\n→{{ name }}: 1', '\n→a: 1\n→{{ "b: 2" }}'],
    ...[
      '|\n→muster:\n→\t"a\n→\u00a0b:\u00a0c',
      '|+\n→a\n\n',
      '>-\n→a\n\n→ b',
      '|2\n→a',
      '|\n→#cloud-config\n→---',
    ],
  ),
)
const gap = fc.constantFrom('', '', '\n', '# muster:\n', '→# "comment\n')

const list = (key: string, item: (value: string) => string): fc.Arbitrary<string> => {
  const block = fc
    .tuple(fc.constantFrom('', ' ', '    '), gap, fc.array(blockValue, { minLength: 1, maxLength: 3 }))
    .map(
      ([indent, before, values]) =>
        `\n${before}${values.map((value) => `${indent}- ${item(value)}`).join('\n')}`,
    )
  const flow = fc.array(flowValue, { maxLength: 2 }).map((values) => `[${values.map(item).join(',\n')}]`)
  const forms = fc
    .oneof(block, flow)
    .chain((items) =>
      fc.constantFrom(
        `${key}: ${items}`,
        `"${key}" : # comment\n→!!seq ${items}`,
        `${key}: &${key} ${items}\ncopy_${key}: *${key}`,
        `first_${key}: &${key} ${items}\n${key}: *${key} # comment`,
      ),
    )
  const loop = `${key}:\n{% for each in [1, 2] %}\n  - ${item('{{ each }}')}\n{% endfor %}`
  return fc.oneof(forms, forms, fc.constantFrom('', `${key}:`, `${key}: ~ # none`, loop))
}

const blockFile = fc
  .tuple(
    fc.constantFrom(
      `muster: {token: ${TOKEN}}`,
      `muster:\n  token: ${TOKEN}\n  {{ 'admission: approve' }}`,
      `'muster':\n# comment\n    token: >-\n      ${TOKEN}`,
      'muster:\n  token: {{ name }}\n  discovery:\n    peers:\n{% for each in [1, 2] %}\n    - 10.0.0.{{ each }}\n{% endfor %}',
    ),
    list('write_files', (value) => `content: ${value}`),
    list('runcmd', (value) => value),
    list('bootcmd', () => 'date'),
    fc.constantFrom('', 'cloud_final_modules: []'),
    ...['a', 'a', 'yes'].map((key) => blockValue.map((value) => `${key}: ${value}`)),
  )
  .chain((entries) => fc.shuffledSubarray(entries, { minLength: entries.length }))
  .chain((entries) => fc.tuple(...entries.map((entry) => gap.map((after) => `${entry}\n${after}`))))
  .map((entries) => entries.join('').replaceAll('→', ' '.repeat(8)))
const autoinstallFile = blockFile
  .filter((text) => !/&(write_files|bootcmd)/.test(text))
  .map(
    (text) => `autoinstall:\n  user-data:\n${text.replace(/(?<=^|\n)(?!\{%|\n|$)/g, '    ')}  version: 1\n`,
  )
const flowFile = flowValue
  .chain((value) =>
    fc.shuffledSubarray(
      [`"muster": {"token": "${TOKEN}"}`, `write_files: [{content: ${value}}]`, `a: ${value}`],
      { minLength: 2 },
    ),
  )
  .filter((entries) => entries.join().includes(TOKEN))
  .map((entries) => `{\n${entries.join(', # comment\n')}\n}\n`)
const file = fc
  .oneof(blockFile, blockFile, autoinstallFile, flowFile)
  .chain((text) =>
    fc.constantFrom(text, text.trimEnd(), `%YAML 1.1\n---\n${text}...\n`, text.replaceAll('\n', '\r\n')),
  )
  .map((text) => `#cloud-config\n${text}`)

it('`muster user-data` preserves the user’s settings, as parsed by cloud-init, in randomly generated cloud-configs', async () => {
  const property = fc.property(file, async (text) => {
    const before = await parsedSettings(text, false)
    fc.pre(before !== null)
    expect(await parsedSettings(generate(text), true)).toBe(before)
  })
  await fc.assert(property, { numRuns: 500, maxSkipsPerRun: 1, endOnFailure: true })
})

it('`muster user-data` either rejects a cloud-config with one random stray character or preserves all of the file’s settings', async () => {
  const property = fc.property(
    file,
    fc.nat(),
    fc.constantFrom(...' \n"\'#-:,[]{}|&?'),
    async (valid, position, stray) => {
      const text = [...valid].toSpliced(position % valid.length, 0, stray).join('')
      const before = await parsedSettings(text, false)
      fc.pre(before !== null)
      try {
        expect(await parsedSettings(generate(text), true), text).toBe(before)
      } catch (error) {
        if (!(error instanceof ConfigError)) throw error
      }
    },
  )
  await fc.assert(property, { numRuns: 500, endOnFailure: true })
})
