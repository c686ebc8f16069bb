/** Checks, container by container, that the pods of a manifest can start from the archives passed with `--image`. */
import { UsageError } from '../../../cli/framework/errors.ts'
import { containersOf, valueAtPath } from '../../../config/manifest/object-checks.ts'
import { parseManifestValues } from '../../../config/manifest/read-manifest.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { fullImageName } from '../../../core/status/apps/images.ts'
import type { OpenedArchive } from './image-archive.ts'

const repositoryOf = (image: string): string => image.replace(/@.*|:[^:/]*$/, '')
const PULL_POLICY_HINT = 'set `imagePullPolicy: IfNotPresent` in that container'

interface Container {
  /** Names the container in messages. */
  readonly label: string
  readonly image: string
  /** The container's `imagePullPolicy`, or null if it has none. */
  readonly policy: unknown
}

/** Throws if a container cannot use its uploaded image, and returns warnings. `architectures` are those of the machines. */
export function checkImages(
  archives: readonly OpenedArchive[],
  manifest: string,
  { architectures, isUpdate }: { readonly architectures: readonly string[]; readonly isUpdate: boolean },
): string[] {
  const containers = listContainers(manifest)
  const uploadedImages = archives.flatMap(({ archive }) => archive.images)
  const suppliedContainers = containers.filter(({ image }) => uploadedImages.includes(image))
  const otherContainers = containers.filter((container) => !suppliedContainers.includes(container))

  // Image names can also appear outside container specs, for example in custom resources. Such a word counts as an
  // image only if it has a tag or a slash. Otherwise `name: shop` would match the image shop:latest.
  const mentionedImages = (manifest.match(/\w[\w./:@-]{0,383}/g) ?? []).filter((token) =>
    /[:/]\w/.test(token),
  )
  const usedImages = new Set([
    ...suppliedContainers.map(({ image }) => image),
    ...mentionedImages.map(fullImageName),
  ])

  const warnings: string[] = []
  for (const opened of archives) {
    const { file, archive } = opened
    const isUsed = archive.images.some((image) => usedImages.has(image))

    const mismatches = tagMismatches(opened, otherContainers)
    if (mismatches[0] !== undefined && !isUsed) {
      throw new UsageError(mismatches[0], 'use the same tag in the manifest and in `docker save`')
    }
    warnings.push(...mismatches)
    warnings.push(...checkArchitectures(opened, archives, usedImages, architectures))

    if (!isUsed) {
      throw new UsageError(
        `${file.name} contains ${joinNames(archive.images)}, which the manifest does not reference`,
        'correct the image name or tag. If an operator generates the image name, add the name and tag to the manifest as a comment',
      )
    }
  }

  return [...warnings, ...checkPullPolicies(suppliedContainers, isUpdate)]
}

function listContainers(manifest: string): Container[] {
  return parseManifestValues(manifest).flatMap((object) =>
    containersOf(object).map((container) => ({
      label: `the container ${valueAtPath(container, 'name')} of ${valueAtPath(object, 'kind')} ${valueAtPath(object, 'metadata', 'name')}`,
      image: fullImageName(String(valueAtPath(container, 'image'))),
      policy: valueAtPath(container, 'imagePullPolicy') || null,
    })),
  )
}

/** Describes the containers that use an image of the archive, but with another tag. */
function tagMismatches({ file, archive }: OpenedArchive, containers: readonly Container[]): string[] {
  return containers.flatMap(({ label, image }) => {
    const repository = repositoryOf(image)
    const similarImage = archive.images.find((archiveImage) => repositoryOf(archiveImage) === repository)
    return similarImage === undefined ? [] : `${file.name} has ${similarImage}, but ${label} uses ${image}`
  })
}

/** Throws if no machine can run a used image of the archive, and returns warnings if only some machines can. */
function checkArchitectures(
  { file, platforms }: OpenedArchive,
  archives: readonly OpenedArchive[],
  usedImages: ReadonlySet<string>,
  architectures: readonly string[],
): string[] {
  const warnings: string[] = []
  for (const [image, builtArchitectures] of platforms) {
    if (!usedImages.has(image) || architectures.length === 0) continue
    if (!architectures.some((architecture) => builtArchitectures.includes(architecture))) {
      throw new UsageError(
        `${image} in ${file.name} is built for ${joinNames(builtArchitectures)}, but the cluster’s machines are ${joinNames(architectures)}`,
        `build the image with \`docker build --platform linux/${architectures[0]}\``,
      )
    }

    const missingArchitectures = architectures.filter(
      (architecture) => !archives.some((opened) => opened.platforms.get(image)?.includes(architecture)),
    )
    if (missingArchitectures.length > 0) {
      warnings.push(`these archives lack ${image} for the ${joinNames(missingArchitectures)} machines`)
    }
  }
  return warnings
}

/** Throws or returns warnings if a container would pull its image from a registry instead of using the upload. */
function checkPullPolicies(suppliedContainers: readonly Container[], isUpdate: boolean): string[] {
  const warnings: string[] = []
  for (const { label, image, policy } of suppliedContainers) {
    if (policy === 'Always') warnings.push(`${label} cannot start without its registry: ${PULL_POLICY_HINT}`)
    if (policy === null && image.endsWith(':latest')) {
      throw new UsageError(
        `${label} would still pull ${image} from a registry instead of using the uploaded image`,
        PULL_POLICY_HINT,
      )
    }

    // Warn that an existing workload may still have `imagePullPolicy: Always`. Kubernetes sets that default if the
    // workload is created with the tag `latest`, and keeps it when the tag changes.
    if (policy === null && isUpdate) {
      warnings.push(
        `if ${label} was created with the tag latest, it still pulls from a registry: ${PULL_POLICY_HINT}`,
      )
    }
  }
  return warnings
}
