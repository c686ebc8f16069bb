/**
 * The install script's reader of /etc/environment and /etc/default/muster. muster is not installed yet when it runs, so
 * it repeats the rules of host/base/environment/intended-settings.ts in Perl, which Debian always has.
 */

/** Takes the two files as arguments, and prints NAME=VALUE entries that end with NUL. It has no single quotes. */
export const PROXY_SETTINGS_SCRIPT: string = String.raw`
$start = qr/^[ \t]*(?:export[ \t]+)?(\w+)[ \t]*=[ \t]*/;
for $file (@ARGV) {
  open F, "<", $file or next;
  $_ = do { local $/; <F> };
  # Convert UTF-16, byte-order marks and other line endings.
  tr/\0\xfe\xff//d; s/\xef\xbb\xbf//g; s/\r\n?/\n/g;
  @lines = split /\n/;
  %found = %strays = ();
  for $i (0 .. $#lines) {
    ($name, $_) = $lines[$i] =~ /$start(.*)/ ? ($1, $2) : ("", $lines[$i]);
    $unusable = "unusable setting in $file line " . ($i + 1);
    if ($name =~ /^([a-z]+_proxy)?$/i) {
      $code = ($name =~ /^([a-z_]+|[A-Z_]+)$/ ? $_ : $lines[$i]) =~ s/(^\s*;|(^|\s)#).*//r;
      $strays{lc $1} = $unusable while $code =~ /(?:^|[\s;])((?:https?|all)_proxy)(?:\s*[=:]\s*\S|\s+\S*[.:])/gi;
    }
    next if $name eq "";
    for $next (@lines[$i + 1 .. $#lines]) { last if $next =~ $start; $_ .= "\n$next" if $next !~ /^\s*(#|$)/ }
    s/\\\s*\z//; s/[ \t]+(#.*)?$//mg;
    if ($file =~ /environment$/) {
      s/\\[ \t]*\n[ \t]*//g; s/\n.*//s; s/#.*// unless $name =~ /^(https?|all)_proxy$/i && /^[^\s#]+#\S*@/; s/^["\x27](.*?)["\x27]?$/$1/;
    } else {
      $value = "";
      $value .= $1 // $2 =~ s/\\(?:\n|(["\\\x60\x24]))/$1/gr while s/^[ \t]*(?:\x27([^\x27]*)\x27?|"((?:[^"\\]|\\.)*)"?)//s;
      /^[ \t]*((?:[^\\\n]|\\.)*)/s;
      $_ = $value . $1 =~ s/\\(?:\n|(.))/$1/gr;
    }
    s/^\s+|\s+$//g;
    if ($name =~ /^no_proxy$/i) {
      $isReference = /\$/;
      $_ = join ",", grep /^[^\$]+$/, split /[\s,]+/;
      if ($isReference && $_ eq "") { delete $found{$name}; next }
    } elsif ($name =~ /_proxy$/i && s,^\w+://,,r =~ m,[/?#].*@,) { $_ = $unusable }
    $found{$name} = $_;
  }
  for $name (qw(http_proxy https_proxy all_proxy no_proxy)) {
    $value = $found{$name} || $found{uc $name} || $strays{$name};
    print "$name=$value\0\U$name\E=$value\0" if $value || grep exists $found{$_}, $name, uc $name;
  }
  print "$_=$found{$_}\0" for grep exists $found{$_}, qw(SSL_CERT_FILE SSL_CERT_DIR CURL_CA_BUNDLE NODE_EXTRA_CA_CERTS);
}
`
