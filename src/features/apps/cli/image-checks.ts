/** Checks, container by container, that the pods of a manifest can start from the archives passed with `--image`. */
import { UsageError } from '../../../cli/framework/errors.ts'
import { at, containersOf } from '../../../config/manifest/object-checks.ts'
import { valuesOf } from '../../../config/manifest/read-manifest.ts'
import { joinNames } from '../../../core/base/join-names.ts'
import { fullImageName } from '../../../core/status/apps/images.ts'
import type { GivenArchive } from './image-archive.ts'

const repositoryOf = (image: string): string => image.replace(/@.*|:[^:/]*$/, '')
const SET_POLICY = 'set `imagePullPolicy: IfNotPresent` in that container'

/** Throws if a container cannot use its uploaded image, and returns warnings. `architectures` are those of the machines. */
export function checkImages(
  given: readonly GivenArchive[],
  manifest: string,
  { architectures, isUpdate }: { readonly architectures: readonly string[]; readonly isUpdate: boolean },
): string[] {
  const containers = valuesOf(manifest).flatMap((object) =>
    containersOf(object).map((container) => ({
      label: `the container ${at(container, 'name')} of ${at(object, 'kind')} ${at(object, 'metadata', 'name')}`,
      image: fullImageName(String(at(container, 'image'))),
      policy: at(container, 'imagePullPolicy') || null,
    })),
  )
  const uploaded = given.flatMap(({ archive }) => archive.images)
  const supplied = containers.filter(({ image }) => uploaded.includes(image))
  // Image names can also appear outside container specs, for example in custom resources. Such a word counts as an
  // image only if it has a tag or a slash. Otherwise `name: shop` would match the image shop:latest.
  const mentioned = (manifest.match(/\w[\w./:@-]{0,383}/g) ?? []).filter((word) => /[:/]\w/.test(word))
  const used = new Set([...supplied.map(({ image }) => image), ...mentioned.map(fullImageName)])
  const warnings: string[] = []
  for (const { file, archive, platforms } of given) {
    const mismatches = containers
      .filter((each) => !supplied.includes(each))
      .flatMap(({ label, image }) => {
        const similar = archive.images.find((each) => repositoryOf(each) === repositoryOf(image))
        return similar === undefined ? [] : `${file.name} has ${similar}, but ${label} uses ${image}`
      })
    if (mismatches[0] !== undefined && !archive.images.some((image) => used.has(image))) {
      throw new UsageError(mismatches[0], 'use the same tag in the manifest and in `docker save`')
    }
    warnings.push(...mismatches)
    for (const [image, built] of platforms) {
      if (!used.has(image) || architectures.length === 0) continue
      if (!architectures.some((each) => built.includes(each))) {
        throw new UsageError(
          `${image} in ${file.name} is built for ${joinNames(built)}, but the cluster’s machines are ${joinNames(architectures)}`,
          `build the image with \`docker build --platform linux/${architectures[0]}\``,
        )
      }
      const missing = architectures.filter(
        (each) => !given.some((one) => one.platforms.get(image)?.includes(each)),
      )
      if (missing.length > 0) {
        warnings.push(`these archives lack ${image} for the ${joinNames(missing)} machines`)
      }
    }
    if (!archive.images.some((image) => used.has(image))) {
      throw new UsageError(
        `${file.name} contains ${joinNames(archive.images)}, which the manifest does not reference`,
        'correct the image name or tag. If an operator generates the image name, add the name and tag to the manifest as a comment',
      )
    }
  }
  for (const { label, image, policy } of supplied) {
    if (policy === 'Always') warnings.push(`${label} cannot start without its registry: ${SET_POLICY}`)
    if (policy === null && image.endsWith(':latest')) {
      throw new UsageError(
        `${label} would still pull ${image} from a registry instead of using the uploaded image`,
        SET_POLICY,
      )
    }
    // Warn that an existing workload may still have `imagePullPolicy: Always`. Kubernetes sets that default if the
    // workload is created with the tag `latest`, and keeps it when the tag changes.
    if (policy === null && isUpdate) {
      warnings.push(
        `if ${label} was created with the tag latest, it still pulls from a registry: ${SET_POLICY}`,
      )
    }
  }
  return warnings
}
