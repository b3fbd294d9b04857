/**
 * Scripts that `weft completion` prints. Each script passes the words up to the cursor to `weft
 * completion words`, so an installed script stays correct after an upgrade of weft.
 *
 * The first line of the reply is `words`, `files` or `directories`. Each further line is a
 * candidate, a tab and a description. No space follows a candidate that ends with `=`.
 */

const BASH = `# Completion of weft for bash. Load it with: source <(weft completion bash)
_weft() {
  local rest=\${COMP_LINE:0:COMP_POINT} words=() word i
  # bash splits words at "=" and ":". Join the parts that no space separates.
  for ((i = 0; i <= COMP_CWORD; i++)); do
    [[ $i == 0 || $rest == [[:space:]]* ]] && words+=('')
    rest=\${rest#"\${rest%%[![:space:]]*}"}
    word=\${rest:0:\${#COMP_WORDS[i]}}
    rest=\${rest:\${#word}}
    words[\${#words[@]} - 1]+=\${word//[\\"\\'\\\\]/}
  done
  # bash replaces only the last part of the word, which is $2.
  local kept=\${words[\${#words[@]} - 1]%"$2"} kind
  COMPREPLY=()
  {
    read -r kind
    while IFS=$'\\t' read -r word _; do COMPREPLY+=("\${word#"$kept"}"); done
  } < <("\${1/#\\~/$HOME}" completion words -- "\${words[@]:1}" 2>/dev/null)
  case $kind in
    files) compopt -o default ;;
    directories) compopt -o dirnames ;;
    *) if [[ \${COMPREPLY[0]-} == *= ]]; then compopt -o nospace; fi ;;
  esac
}
complete -F _weft weft
`;

const ZSH = `#compdef weft
# Completion of weft for zsh. Load it after compinit with: source <(weft completion zsh)
_weft() {
  local -a lines whole partial
  local line program=\${\${(Q)words[1]}/#\\~/$HOME}
  lines=("\${(@f)$($program completion words -- "\${(@Q)words[2,CURRENT-1]}" "$PREFIX" 2>/dev/null)}")
  case $lines[1] in
    files) compset -P 1 '-*='; _files; return ;;
    directories) compset -P 1 '-*='; _files -/; return ;;
  esac
  for line in "\${(@)lines[2,-1]}"; do
    if [[ $line == *=$'\\t' ]]; then
      partial+=("\${line%$'\\t'}")
    else
      whole+=("\${\${\${line//:/\\\\:}%$'\\t'}/$'\\t'/:}")
    fi
  done
  _describe weft whole -- partial -S ''
}
if [[ $funcstack[1] == _weft ]]; then _weft "$@"; else compdef _weft weft; fi
`;

const FISH = `# Completion of weft for fish. Load it with: weft completion fish | source
function __weft_complete
    set -l words (commandline -opc)
    set -l word (commandline -ct | string unescape)
    set -l program (string replace -r '^~' $HOME -- $words[1])
    set -l lines ($program completion words -- $words[2..] "$word" 2>/dev/null)
    set -l flag (string match -r -- '^-[^=]*=' "$word")
    set -l path (string replace -r -- '^-[^=]*=' '' "$word")
    switch "$lines[1]"
        case files
            string join \\n -- "$flag"(__fish_complete_path "$path")
        case directories
            string join \\n -- "$flag"(__fish_complete_directories "$path")
        case words
            string join \\n -- $lines[2..]
    end
end
complete -c weft -f -a '(__weft_complete)'
`;

export const COMPLETION_SCRIPTS: Readonly<Record<string, string>> = {
  bash: BASH,
  zsh: ZSH,
  fish: FISH,
};
