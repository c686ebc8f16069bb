import { join } from 'node:path'
import { expect, it } from 'vitest'
import { npmDirectoriesOf } from '../../scripts/licences.ts'
import { sbomOf } from '../../scripts/sbom.ts'
import { putFile, testDirectory } from '../directories.ts'

it('the SBOM lists Node, each bundled npm package once, and the carried Debian packages, but no build tool', () => {
  const root = testDirectory()
  const install = (directory: string, name: string): string => {
    putFile(join(root, directory, 'package.json'), JSON.stringify({ name, version: '1.2.3', license: 'MIT' }))
    return `${directory}/index.js`
  }
  install('node_modules/vitest', 'vitest')
  const inputs = [
    'src/main.ts',
    install('node_modules/@libp2p/tcp', '@libp2p/tcp'),
    install('node_modules/other/node_modules/@libp2p/tcp', '@libp2p/tcp'),
  ]

  const { components } = JSON.parse(
    sbomOf({
      version: '1.0.0',
      npmDirectories: npmDirectoriesOf(root, inputs),
      debianPackages: [{ name: 'libc6', version: '2.36-9+u1', source: 'glibc', sourceVersion: '2.36-9+u1' }],
    }),
  )

  expect(components).toMatchObject([
    { purl: `pkg:generic/node@${process.versions.node}` },
    { purl: 'pkg:npm/%40libp2p/tcp@1.2.3', licenses: [{ expression: 'MIT' }] },
    { purl: expect.stringMatching(/^pkg:deb\/\w+\/libc6@2\.36-9%2Bu1\?upstream=glibc$/) },
  ])
})
