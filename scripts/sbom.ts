/** Describes what a tarball contains as a CycloneDX software bill of materials. It has no timestamp, so builds are reproducible. */
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import type { DebianPackage } from './carried.ts'

export interface PackageContents {
  readonly version: string
  /** The directories of the npm packages in the bundles. */
  readonly npmDirectories: readonly string[]
  /** The Debian packages whose programs or libraries the tarball carries. */
  readonly debianPackages: readonly DebianPackage[]
}

interface Component {
  readonly type: 'library' | 'platform'
  readonly name: string
  readonly version: string
  /** The package URL, by which vulnerability scanners identify the component. */
  readonly purl: string
  readonly licenses?: readonly { readonly expression: string }[]
}

export function sbomOf({ version, npmDirectories, debianPackages }: PackageContents): string {
  const nodeVersion = process.versions.node
  const components: Component[] = [
    { type: 'platform', name: 'node', version: nodeVersion, purl: `pkg:generic/node@${nodeVersion}` },
    ...npmDirectories.map(npmComponent),
    ...debianPackages.map(debianComponent),
  ]
  const sbom = {
    bomFormat: 'CycloneDX',
    specVersion: '1.5',
    version: 1,
    metadata: { component: { type: 'application', name: 'muster', version } },
    // npm can install the same version of a package in several directories.
    components: [...new Map(components.map((component) => [component.purl, component])).values()],
  }
  return `${JSON.stringify(sbom, null, 2)}\n`
}

function npmComponent(directory: string): Component {
  const { name, version, license } = JSON.parse(readFileSync(join(directory, 'package.json'), 'utf8'))
  const purl = `pkg:npm/${name.replace('@', '%40')}@${encodeURIComponent(version)}`
  return { type: 'library', name, version, purl, licenses: [{ expression: license }] }
}

function debianComponent({ name, version, source }: DebianPackage): Component {
  const vendor = /^ID="?(\w+)/m.exec(readFileSync('/etc/os-release', 'utf8'))?.[1] ?? 'debian'
  const purl = `pkg:deb/${vendor}/${encodeURIComponent(name)}@${encodeURIComponent(version)}?upstream=${encodeURIComponent(source)}`
  return { type: 'library', name, version, purl }
}
