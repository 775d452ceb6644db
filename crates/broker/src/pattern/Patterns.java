// Prints RE2J's results for regular expressions, for re2j.txt:
//
//     java -cp re2j-1.8.jar Patterns.java [COUNT [SEED]] > re2j.txt
//
// The first line has the input strings, separated by spaces. Each further line has a result and an
// expression. The result is "invalid", or one digit for each input: 1 for a full match, otherwise
// 0.

import com.google.re2j.Pattern;
import com.google.re2j.PatternSyntaxException;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.Random;

public final class Patterns {
    private static final String SUBJECTS = " a A b ab aa aaa a.b a-b a_1 1 - . a{ a{,3} [ ] k é É α ab1";
    private static final String CHOSEN = """
        \\Qa.b\\E [\\w-.]+ \\pL+ \\p{Lu}.* [^é]+ a{ a{,3} [[a] \\141 a** a++ a{1001} a{1000} (?x)ab [a--b] [a&&b]
        \\u0061.* a|b a)|(b (?i)\\x{212a} \\Qa.b \\Qab\\E* a\\Q\\E* a{01} a{2,1} a{2}{2} a*? a*?? a*(?i)* (?P<n>a) (?<n>a)
        (?P<n>a)(?P<n>b) (?P<>a) (?=a) (?<!a) (?) (?-) (?i-) (?i:a)b (?i)a|b []a] [^]a] [] [a-] [-a] [a-\\d] [\\d-a]
        [[:alpha:]] [[:^alpha:]] [[:nope:]] [[:alpha] \\1 \\0 \\8 \\x61 \\x6 \\x{61} \\x{} \\x{110000} \\x{d800} \\C \\Z \\Aa\\z
        \\ba\\b a\\Bb \\_ \\é \\e \\p{Greek} \\p{greek} \\p{Letter} \\pl \\p{^L} \\P{^L} \\p{Any} \\p{Cs} \\p{Zl} \\p{Alpha} ^* \\pL{20}
        (?i)\\W (?i)[^a] (?i)é (|a) () * (*) a|* \\ [\\b] [\\Qa\\E] a{1,2}? x{99999999999}""";
    private static final String[] TOKENS = """
        a a a b A 1 - . . _ é , * + ? | ( ( ) ) [ [ ] ] ^ $ { } {2} {1,2} {0,} (?i) (?i: (?: (?s) (?-i) [^ [a-b] \\d \\w \\W
        \\s \\b \\B \\. \\- \\Q \\E \\pL \\PL \\p{Lu} \\x61 \\141 [:alpha:] [:^digit:] : && -- \\""".split("\\s+");

    private Patterns() { }

    private static String verdict(String expression) {
        try {
            Pattern pattern = Pattern.compile(expression);
            StringBuilder matches = new StringBuilder();
            for (String subject : SUBJECTS.split(" ")) {
                matches.append(pattern.matcher(subject).matches() ? '1' : '0');
            }
            return matches.toString();
        } catch (PatternSyntaxException error) {
            return "invalid";
        }
    }

    public static void main(String[] arguments) {
        int count = arguments.length > 0 ? Integer.parseInt(arguments[0]) : 500;
        Random random = new Random(arguments.length > 1 ? Long.parseLong(arguments[1]) : 1);
        PrintStream out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        out.println(SUBJECTS);
        for (String expression : CHOSEN.split("\\s+")) {
            out.println(verdict(expression) + " " + expression);
        }
        for (int i = 0; i < count; i++) {
            StringBuilder expression = new StringBuilder();
            for (int tokens = 1 + random.nextInt(6); tokens > 0; tokens--) {
                expression.append(TOKENS[random.nextInt(TOKENS.length)]);
            }
            out.println(verdict(expression.toString()) + " " + expression);
        }
    }
}
